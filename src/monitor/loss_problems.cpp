/*
 * loss_problems.cpp: see loss_problems.h. Nothing undoes a loss, so only a dismissal ends its problem.
 *
 * Raises. Locks: only tables, without waiting. Runs in backends, also on a standby.
 */
#include "monitor/loss_problems.h"

#include "capture/capture.h"
#include "server/rights/rights.h"
#include "upkeep/losses.h"
#include "workqueue/flows/unread_signals.h"

namespace queen
{

namespace
{

void
examine_losses(const QueueRow *queue, LocalArray<Problem> *problems)
{
	const char *name = quote_literal_cstr(queue->name);
	int count;
	const GroupRow *groups = group_list(queue->queue_id, nullptr, &count);

	for (const GroupRow &group : std::span(groups, (Size) count))
		if (const Loss loss = loss_of(&group); loss.messages > 0)
			problems->append(
				{.severity = partitions_captured_into(queue) > 0 ? Severity::critical : Severity::warning,
				 .code = "unread_deleted",
				 .message = psprintf("Group \"%s\" of queue \"%s\" has lost %s", group.name, queue->name,
									 counted(loss.messages, "message")),
				 .detail =
					 psprintf("The option retention deleted them before the group had completed them, the last %s ago.",
							  duration_in_words(GetCurrentTimestamp() - loss.last_at)),
				 .hint = psprintf(
					 "Repair what the group keeps, raise retention, and call queen.dismiss_problem(%s, 'unread_deleted').",
					 name),
				 .tenant = DatumGetUUIDP(queue->values[queue_col_tenant]),
				 .queue = queue->name,
				 .group = group.name,
				 .renewed_at = loss.last_at,
				 .extent = loss.messages});
}

Problem
problem_of_signals(const QueueRow *queue, const UnreadSignals &signals)
{
	const char *latest =
		TextDatumGetCString(DirectFunctionCall3Coll(replace_text, C_COLLATION_OID, CStringGetTextDatum(signals.latest),
													CStringGetTextDatum("\n"), CStringGetTextDatum("; ")));

	return {.severity = Severity::warning,
			.code = "unread_signals",
			.message = psprintf("Jobs of queue \"%s\" have ended without reading %s", queue->name,
								counted(signals.count, "signal")),
			.detail = psprintf("The last did so %s ago. Unread were, most recently: %s.",
							   duration_in_words(GetCurrentTimestamp() - signals.last_at), latest),
			.hint = psprintf(
				"Check the names, send again what still matters, and call queen.dismiss_problem(%s, 'unread_signals').",
				quote_literal_cstr(queue->name)),
			.tenant = DatumGetUUIDP(queue->values[queue_col_tenant]),
			.queue = queue->name,
			.renewed_at = signals.last_at,
			.extent = signals.count};
}

} // namespace

void
loss_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, LocalArray<Problem> *problems)
{
	QueueRow queue;
	const auto find_visible = [&](int64 id) {
		return (queue_id == 0 || id == queue_id) && queue_find_by_id(id, &queue) &&
			   (tenant == nullptr || memcmp(tenant, &queue.tenant, UUID_LEN) == 0) &&
			   may_use_queue(fcinfo, Right::admin, name_from_cstring(queue.name));
	};

	if (!try_to_read({Table::dismissals, Table::queues, Table::log_groups}))
		return;
	for (const int64 id : queues_with_losses())
		if (find_visible(id))
			examine_losses(&queue, problems);
	for (const UnreadSignals &signals : unread_signals_read())
		if (find_visible(signals.queue_id))
			problems->append(problem_of_signals(&queue, signals));
}

} // namespace queen
