/*
 * loss_problems.cpp: see loss_problems.h. Nothing undoes a loss, so only a dismissal ends its problem.
 *
 * Raises. Locks: only tables, without waiting. Runs in backends, also on a standby.
 */
#include "monitor/loss_problems.h"

#include "server/rights/rights.h"
#include "upkeep/losses.h"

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
				{.severity = Severity::warning,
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

} // namespace

void
loss_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, LocalArray<Problem> *problems)
{
	QueueRow queue;

	if (!try_to_read({Table::dismissals, Table::queues, Table::log_groups}))
		return;
	for (const int64 id : queues_with_losses())
		if ((queue_id == 0 || id == queue_id) && queue_find_by_id(id, &queue) &&
			(tenant == nullptr || memcmp(tenant, &queue.tenant, UUID_LEN) == 0) &&
			may_use_queue(fcinfo, Right::admin, name_from_cstring(queue.name)))
			examine_losses(&queue, problems);
}

} // namespace queen
