/*
 * capture_problems.cpp: see capture_problems.h. Also queen.list_captures.
 *
 * Raises. Locks: only tables; the list of captures waits for them. Runs in backends, also on a standby.
 */
#include "monitor/capture_problems.h"

#include "capture/obstacles.h"
#include "capture/resend.h"
#include "monitor/dismissals.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

constexpr int64 resend_stands_after = 10 * USECS_PER_MINUTE;

void
examine_capture(const Capture &found, LocalArray<Problem> *problems)
{
	/* a table that is being altered would look broken */
	if (!try_to_lock(found.source))
		return;

	const Capture capture = capture_of_trigger(found.trigger);
	const CaptureObstacle obstacle = OidIsValid(capture.trigger) ? capture_check(capture) : CaptureObstacle{};

	if (obstacle.message != nullptr)
		problems->append({.severity = Severity::critical,
						  .code = "capture_broken",
						  .message = psprintf("The capture of table %s into queue \"%s\" does not work",
											  table_name(capture.source), capture.queue),
						  .detail = psprintf("The reason is that %s.", obstacle.message),
						  .hint = obstacle.hint,
						  .tenant = &found.tenant,
						  .queue = capture.queue,
						  .subject = table_name(capture.source),
						  .causes = {{hash_of_error(obstacle.message)}}});
	UnlockRelationOid(found.source, AccessShareLock);
}

void
examine_gaps(const QueueRow *queue, const GroupRow &group, std::span<const Gap> gaps, LocalArray<Problem> *problems)
{
	const char *name = quote_literal_cstr(queue->name);
	const Gap *latest = nullptr;
	CauseSet causes = {};

	for (const Gap &gap : gaps)
		if (!names_have(gap.rebuilt, group.name))
		{
			causes.add(hash_of_error(gap.cause));
			latest = latest == nullptr || gap.note.at > latest->note.at ? &gap : latest;
		}
	if (latest != nullptr)
		problems->append(
			{.severity = Severity::critical,
			 .code = "capture_gap",
			 .message = psprintf("The copy of group \"%s\" of queue \"%s\" may be wrong", group.name, queue->name),
			 .detail = psprintf("It may lack changes, because %s.", latest->cause),
			 .hint = psprintf(
				 "Declare the capture again if it has ended, and call queen.rebuild(%s, %s). If the group keeps "
				 "no copy, call queen.dismiss_problem(%s, 'capture_gap').",
				 name, quote_literal_cstr(group.name), name),
			 .since = latest->note.at,
			 .tenant = DatumGetUUIDP(queue->values[queue_col_tenant]),
			 .queue = queue->name,
			 .group = group.name,
			 .seen_at = latest->note.at,
			 .causes = causes});
}

Problem
problem_of_resend(const QueueRow *queue, const Resend &resend)
{
	const int64 idle = GetCurrentTimestamp() - resend.note.at;
	const char *slowest = resend.backlog.group;
	const bool stands = resend.error != nullptr || idle > resend_stands_after;

	return {
		.severity = stands ? Severity::critical : Severity::notice,
		.code = "capture_resend",
		.message = psprintf(stands ? "Sending the captured rows of queue \"%s\" again has come to a stop"
								   : "The captured rows of queue \"%s\" are being sent again",
							queue->name),
		.detail = psprintf(
			"It has sent %s, and last advanced %s ago.%s%s", counted(resend.walk.rows, "row"), duration_in_words(idle),
			slowest != nullptr ? psprintf(" It waits for group \"%s\".", slowest) : "", error_remark(resend.error)),
		.hint = !stands					  ? "Copies may be out of date until it ends."
				: resend.error != nullptr ? "It goes on by itself once the cause is removed."
				: slowest != nullptr
					? "Start or repair that group's consumer, which must also complete the event \"e\" of a rebuild. "
					  "queen.rebuild() takes a group past events that it cannot read."
					: "End the transaction that has locked the table, or its next row.",
		.tenant = DatumGetUUIDP(queue->values[queue_col_tenant]),
		.queue = queue->name,
		.group = resend.group,
		.causes = {{resend.error != nullptr ? hash_of_error(resend.error) : 0}}};
}

/* For a producer, who may know neither the groups nor the rows. */
const char *
problem_of_capture(const Capture &capture, const Dismissals &dismissals)
{
	LocalArray<Problem> missed = {};
	QueueRow queue;
	int count;

	if (const char *message = capture_check(capture).message)
		return message;
	if (!queue_find(&capture.tenant, name_from_cstring(capture.queue), &queue))
		return nullptr;

	const GroupRow *groups = group_list(queue.queue_id, nullptr, &count);
	const LocalArray<Resend> resends = resends_read(queue.queue_id);
	const LocalArray<Gap> gaps = gaps_read(queue.queue_id);

	for (const GroupRow &group : std::span(groups, (Size) count))
		if (std::ranges::none_of(resends, [&](const Resend &resend) { return is_same_text(resend.group, group.name); }))
			examine_gaps(&queue, group, {gaps.begin(), gaps.end()}, &missed);
	for (const Problem &problem : missed)
		if (!dismissals.hide(problem))
			return psprintf("a consumer group needs queen.rebuild(). %s", problem.detail);
	if (std::ranges::any_of(resends, [](const Resend &resend) { return resend.error != nullptr; }))
		return "its rows cannot be sent again; queen.list_problems() says why";
	return resends.count > 0 && count > 0 ? "its rows are being sent again" : nullptr;
}

/* Without the locks, a table that is being altered or dropped would look broken. */
void
list_capture(FunctionCallInfo fcinfo, const Capture &found, const Dismissals &dismissals)
{
	const ListCell *cell;

	LockRelationOid(found.source, AccessShareLock);

	const Capture capture = capture_of_trigger(found.trigger);
	const List *tables = OidIsValid(capture.trigger) ? find_all_inheritors(found.source, AccessShareLock, nullptr)
													 : list_make1_oid(found.source);

	if (OidIsValid(capture.trigger))
		put_row(fcinfo,
				{(int64) capture.source, capture.queue, datum_cell(jsonb_parse(capture_listed_options(capture))),
				 problem_of_capture(capture, dismissals)});
	foreach (cell, tables)
		UnlockRelationOid(lfirst_oid(cell), AccessShareLock);
}

} // namespace

/* queen.list_captures(options) returns setof (source, queue, options, problem) */
SQL_FUNCTION(queen_list_captures)
{
	const Dismissals dismissals = dismissals_read();

	check_no_options(fcinfo);
	InitMaterializedSRF(fcinfo, 0);
	for (const Capture &capture : captures_all())
		if (memcmp(&capture.tenant, setting_tenant(), UUID_LEN) == 0 &&
			may_use_queue(fcinfo, Right::producer, name_from_cstring(capture.queue)))
			list_capture(fcinfo, capture, dismissals);
	return (Datum) 0;
}

void
capture_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, const char *only, LocalArray<Problem> *problems)
{
	const auto is_visible = [&](const pg_uuid_t *of_tenant, const char *name) {
		return (only == nullptr || strcmp(only, name) == 0) &&
			   (tenant == nullptr || memcmp(tenant, of_tenant, UUID_LEN) == 0) &&
			   may_use_queue(fcinfo, Right::admin, name_from_cstring(name));
	};
	/* notes come in the order of their queues */
	const auto each_queue = [&](const auto &all, auto visit) {
		for (auto *first = all.begin(), *end = first; first != all.end(); first = end)
		{
			QueueRow queue;
			int count;

			end = std::find_if(first, all.end(),
							   [&](const auto &one) { return one.note.queue_id != first->note.queue_id; });
			if (!queue_find_by_id(first->note.queue_id, &queue) || !is_visible(&queue.tenant, queue.name))
				continue;

			const GroupRow *groups = group_list(queue.queue_id, nullptr, &count);

			visit(&queue, std::span(groups, (Size) count), std::span(first, end));
		}
	};

	if (!try_to_read({Table::dismissals, Table::queues, Table::log_groups}))
		return;
	for (const Capture &capture : captures_all())
		if (is_visible(&capture.tenant, capture.queue))
			examine_capture(capture, problems);
	each_queue(gaps_read(0), [&](const QueueRow *queue, std::span<const GroupRow> groups, std::span<const Gap> gaps) {
		for (const GroupRow &group : groups)
			examine_gaps(queue, group, gaps, problems);
	});
	each_queue(resends_read(0),
			   [&](const QueueRow *queue, std::span<const GroupRow> groups, std::span<const Resend> resends) {
				   for (const Resend &resend : resends.first(groups.empty() ? 0 : resends.size()))
					   problems->append(problem_of_resend(queue, resend));
			   });
}

} // namespace queen
