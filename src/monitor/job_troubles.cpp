/*
 * job_troubles.cpp: see collector_parts.h.
 *
 * Raises. Locks: those of workqueue/stats/type_table.cpp. Runs in the keeper and in backends, also on a standby.
 */
#include "monitor/collector_parts.h"

#include "monitor/problem.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "server/processes/agenda.h"
#include "timer_store/cron_runs.h"
#include "workqueue/rows/progress.h"
#include "workqueue/stats/type_notes.h"

namespace queen
{

namespace
{

void
add_trouble(JobTrouble *trouble, const JobTrouble &more)
{
	trouble->jobs.add(more.jobs);
	trouble->causes.add(more.causes);
	if (more.worst > trouble->worst)
	{
		trouble->worst = more.worst;
		trouble->example = more.example;
	}
}

/* Add a job that is itself the cause. */
void
add_as_cause(JobTrouble *trouble, const MessageRow &row, TimestampTz at, int64 badness)
{
	const core::Uuid id = uuid_from_datum(row.values[message_col_id]);

	add_trouble(trouble, {{1, at, at}, badness, id, {{hash_of_cause(&id, sizeof(id))}}});
}

/* Add a job that an error has sent back. */
void
add_with_error(JobTrouble *trouble, TupleTableSlot *slot, int64 badness, MemoryContext per_job)
{
	const TimestampTz enqueued_at = slot_int8(slot, message_col_enqueued_at);
	JobTrouble job = {
		{1, enqueued_at, enqueued_at}, badness, uuid_from_datum(slot_datum(slot, message_col_id)), {{unread_error}}};

	if (trouble->jobs.count < max_errors_read)
		with_row_context(per_job, [&] {
			MessageRow row;

			message_row_read(slot, &row);
			job.causes = {{hash_of_error(slot, message_col_last_error, type_of_row(&row))}};
		});
	add_trouble(trouble, job);
}

/* Jobs without a type need have nothing in common. Those of a cron rule pile up if they outlast several of its periods. */
int64
overdue_after(int64 queue_id, const MessageRow *row)
{
	const Name type = type_of_row(row);
	const int64 period =
		row->nulls[message_col_headers] ? 0 : cron_period_of(DatumGetJsonbP(row->values[message_col_headers]));
	core::Pace pace = {};

	type_table_change(type_key(own_install_id(), queue_id, type),
					  [&](TypeStats *stats) { pace = stats->figures.pace; });

	const int64 limit = type.data != nullptr ? pace.overdue_after() : Max(pace.overdue_after(), core::unknown_overdue);

	return period == 0 ? limit : Min(limit, Max(Max(3 * period, 2 * pace.longest_run), core::least_overdue));
}

void
note_running(JobTroubles *troubles, int64 queue_id, TupleTableSlot *slot, TimestampTz now)
{
	const TimestampTz started_at = slot_int8(slot, message_col_delivered_at);
	MessageRow row;

	message_row_read(slot, &row);
	if (row.tag.phase == DeliveryPhase::unstarted || row.tag.phase == DeliveryPhase::given_back)
		return;

	const TimestampTz overdue_at = Max(started_at, progress_reported_at(&row)) + overdue_after(queue_id, &row);

	if (overdue_at > now)
		return agenda_foresee(Chore::statistics, overdue_at);
	add_as_cause(&troubles->overdue, row, started_at, now - started_at);
	troubles->holds_up_flow |= (row.flow & flow_is_needed) != 0;
}

/*
 * A job that comes back soon polls for something, and nothing limits that. One that is put off for long has a plan, and
 * one that has long been due lacks a consumer.
 */
void
note_postponed(JobTroubles *troubles, TupleTableSlot *slot, TimestampTz now, MemoryContext per_job)
{
	const TimestampTz enqueued_at = slot_int8(slot, message_col_enqueued_at);
	const TimestampTz visible_at = slot_int8(slot, message_col_visible_at);

	if (!slot_attisnull(slot, message_col_last_error + 1) && !awaits_step(slot) &&
		enqueued_at <= now - long_postponed && visible_at <= now + long_postponed && visible_at > now - long_postponed)
		add_with_error(&troubles->put_off, slot, now - enqueued_at, per_job);
}

void
note_restarted(JobTroubles *troubles, TupleTableSlot *slot)
{
	const TimestampTz enqueued_at = slot_int8(slot, message_col_enqueued_at);
	MessageRow row;

	message_row_read(slot, &row);
	if (const int32 count = interruptions_of(&row); count >= many_interruptions)
		add_as_cause(&troubles->restarted, row, enqueued_at, count);
}

} // namespace

bool
awaits_step(TupleTableSlot *slot)
{
	MessageRow row;

	if (!slot_attisnull(slot, message_col_delivered_at + 1))
		return false;
	message_row_read(slot, &row);
	return !row.nulls[message_col_awaited_step];
}

void
job_troubles_note(JobTroubles *troubles, int64 queue_id, TupleTableSlot *slot, TimestampTz now)
{
	static constinit MemoryContext per_job = nullptr;
	bool has_no_tag;
	const Datum tag = slot_getattr(slot, message_col_delivery_tag + 1, &has_no_tag);

	if (per_job == nullptr)
		per_job = AllocSetContextCreate(TopMemoryContext, "queen running job", ALLOCSET_SMALL_SIZES);
	if (delivery_tag_returns(tag, has_no_tag).uncounted >= many_interruptions)
		with_row_context(per_job, [&] { note_restarted(troubles, slot); });
	if (slot_attisnull(slot, message_col_delivered_at + 1))
		return note_postponed(troubles, slot, now, per_job);

	const bool is_running =
		!slot_attisnull(slot, message_col_receipt + 1) && slot_int8(slot, message_col_visible_at) > now;
	const int64 failures = DatumGetInt16(slot_datum(slot, message_col_attempts)) - is_running;
	const TimestampTz old_at = slot_int8(slot, message_col_delivered_at) + core::least_overdue;

	if (failures >= many_failures)
		add_with_error(&troubles->failing, slot, failures, per_job);
	if (!is_running)
		return;
	if (old_at > now)
		return agenda_foresee(Chore::statistics, old_at);
	with_row_context(per_job, [&] { note_running(troubles, queue_id, slot, now); });
}

void
job_troubles_add(JobTroubles *troubles, const JobTroubles &more)
{
	add_trouble(&troubles->failing, more.failing);
	add_trouble(&troubles->overdue, more.overdue);
	add_trouble(&troubles->put_off, more.put_off);
	add_trouble(&troubles->restarted, more.restarted);
	troubles->holds_up_flow |= more.holds_up_flow;
}

} // namespace queen
