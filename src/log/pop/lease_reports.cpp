/*
 * lease_reports.cpp: a worker's report on the lease of a partition. See lease_reports.h.
 *
 * Raises. Locks: the cursor's row, without waiting, to the end of the transaction. Runs in backends.
 */
#include "log/pop/lease_reports.h"

#include "log/pop/ack.h"

namespace queen
{

namespace
{

ReportAnswer
extend_reported(HeldLease *held, const QueueRow *queue, const LeaseReport *report, const Lessee *worker)
{
	const int64 time = lessee_lease_time(worker, queue);
	const TimestampTz until = GetCurrentTimestamp() + time;

	delivery_tag_renew(&held->cursor.tag, worker->key, report->phase);
	if (!lease_move_end(held, queue, Max(until, held->cursor.lease_until)))
		return {ReportStatus::lost};
	return {.status = ReportStatus::held, .time = time, .interval = heartbeat_interval(queue)};
}

ReportAnswer
fail(HeldLease *held, const LeaseReport *report)
{
	const NackArguments nack = {report->offset < 0, report->offset, report->delay != delay_of_queue,
								report->delay,		report->error,	report->end != DeliveryEnd::retry};
	const TimestampTz now = GetCurrentTimestamp();
	const NackOutcome outcome = lease_fail(held, report->lease, &nack);

	if (outcome == NackOutcome::retry)
		return {ReportStatus::retrying, nack.own_delay ? nack.delay : held->cursor.blocked_until - now};
	return {outcome == NackOutcome::dead ? ReportStatus::dead : ReportStatus::cancelled};
}

/* Act on what is left of the lease after its completed messages. */
ReportAnswer
apply(HeldLease *held, const LeaseReport *report, const Lessee *worker)
{
	/* the handler's own transaction may have completed the message before it failed */
	const bool is_complete = report->offset >= 0 && report->offset <= held->cursor.committed;
	const int64 delay = is_complete ? 0 : Max(report->delay, 0);
	QueueRow queue;

	if (!queue_find_by_id(held->group.queue_id, &queue))
		return {ReportStatus::lost};
	queue_options_add_defaults(&queue, held->group.library_defaults);
	if (report->end == DeliveryEnd::extend)
		return extend_reported(held, &queue, report, worker);
	if (delivery_is_void(held->cursor.tag))
	{
		lease_release(held);
		return {.status = ReportStatus::done, .is_void = true};
	}
	if (!is_complete && (report->end == DeliveryEnd::retry || report->end == DeliveryEnd::fail ||
						 (report->end == DeliveryEnd::interrupt && queue.options.max_deliveries == 1 &&
						  held->cursor.tag.phase != DeliveryPhase::unstarted)))
		return fail(held, report);
	if (report->end == DeliveryEnd::postpone)
		held->cursor.tag = {};
	lease_release(held, delay, report->error);
	return {ReportStatus::done, delay};
}

} // namespace

ReportAnswer
lease_report(HeldLease *held, const LeaseReport *report, const Lessee *worker)
{
	ReportAnswer answer = {ReportStatus::lost};
	LeaseState state = lease_try(held, report->lease, DT_NOBEGIN);

	if (state == LeaseState::held && !delivery_is_void(held->cursor.tag))
	{
		const int64 last = report->offset >= 0 ? report->offset : held->cursor.batch_end;
		const int64 up_to = report->end == DeliveryEnd::complete ? last : report->offset - 1;

		if (last > held->cursor.batch_end)
			raise_invalid(errmsg("the lease has no message at offset %lld", (long long) last));
		if (up_to > held->cursor.committed && up_to >= held->cursor.attempt_offset)
		{
			(void) lease_acknowledge(held, up_to);
			answer = {ReportStatus::done};
			state = LeaseState::completed;
			if (held->cursor.leased)
				state = lease_try(held, report->lease, DT_NOBEGIN);
		}
	}
	if (state == LeaseState::held)
		answer = apply(held, report, worker);
	else if (state == LeaseState::locked)
		answer = {ReportStatus::locked};
	if (answer.status > ReportStatus::held)
		answer.queue_id = held->group.queue_id;
	else if (answer.status == ReportStatus::held)
	{
		answer.held_queue_id = held->group.queue_id;
		answer.held_group_id = held->group.group_id;
	}
	return answer;
}

} // namespace queen
