/*
 * clock_steps.cpp: brings deadlines forward after the clock was set back. See clock_steps.h and README.md.
 *
 * Raises. Locks: the rows that it changes, without waiting. Runs in the keeper.
 */
#include "upkeep/clock_steps.h"

#include "hotlist/xact_notes.h"
#include "log/pop/ack.h"
#include "server/memory/containers.h"
#include "server/processes/agenda.h"
#include "server/processes/clock_history.h"
#include "workqueue/counts/in_flight_scan.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

namespace
{

constexpr int max_changes = 1000;

/* After a pass that changes nothing, pause for this many times its duration, up to a minute. */
constexpr int64 pass_share = 100;

/* The time that a living consumer gets for its next heartbeat, if the length of its lease is unknown. */
constexpr int64 heartbeat_grace = 10 * USECS_PER_MINUTE;

constinit ClockHistory history = {};
constexpr const ClockStep &last_step = history.step;
constexpr const ClockLook &last_look = history.last_look;
constexpr const ClockLook &before_jump = history.before_jump;

constinit int64 next_pass = 0; /* by the monotonic clock */

struct Pass
{
	Snapshot snapshot;
	TimestampTz now; /* read after the snapshot, so that no new row seems to be from the future */
	int changes;
	int64 again = PG_INT64_MAX; /* by the monotonic clock; 0 after a locked row */
};

constexpr int64 not_stranded = -1;

bool
precedes_step(TupleTableSlot *slot)
{
	return TransactionIdPrecedes(row_inserter(slot), last_step.next_xid);
}

/* If a row's deadline is by the old clock, which had reached `anchor`, the most that was left of it. */
int64
stranded_rest(const Pass *pass, TupleTableSlot *slot, TimestampTz deadline, TimestampTz anchor)
{
	/* a jump that has been undone says nothing about the rows from before it */
	if (before_jump.monotonic == 0 || before_jump.undisturbed() > pass->now + clock_large_step ||
		!TransactionIdPrecedes(row_inserter(slot), before_jump.next_xid))
		anchor = Max(anchor, last_step.before);
	if (!is_from_future(anchor, pass->now) || deadline <= pass->now / 2 + anchor / 2)
		return not_stranded;
	return Max(deadline, anchor) - anchor;
}

/*
 * A job's enqueue and a group's last pop stay in the future while new deadlines are set by the right clock. So such a time
 * only speaks against a deadline that is close to it.
 */
TimestampTz
if_close(const Pass *pass, TimestampTz anchor, TimestampTz deadline)
{
	return fabs((double) deadline - (double) anchor) * 10 < (double) anchor - (double) pass->now ? anchor : DT_NOBEGIN;
}

/* A wait is ended only when it has really passed. If the clock is behind, it is then unharmed by the correction. */
TimestampTz
delay_end(Pass *pass, TimestampTz deadline, int64 rest)
{
	if (rest == not_stranded || rest > max_message_delay)
		return deadline;
	if (monotonic_now() >= last_step.noticed + rest)
		return Min(deadline, pass->now);
	pass->again = Min(pass->again, last_step.noticed + rest);
	return deadline;
}

/*
 * A lease is waited out like a delay. A heartbeat since the step has not moved its end, so a lease that may have had one is
 * only brought within reach of the next.
 */
TimestampTz
lease_end(Pass *pass, TimestampTz deadline, int64 rest, bool is_renewed, int64 usual, int64 longest)
{
	const int64 length = Min(Max(rest, usual), longest);

	if (rest != not_stranded && !is_renewed)
		return delay_end(pass, deadline, length);
	if (!is_from_future(deadline, pass->now + longest) || delay_end(pass, deadline, length) == deadline)
		return deadline;
	return pass->now + Max(length, heartbeat_grace);
}

void
follow_job(Pass *pass, MessageTable *messages, const QueueRow *queue, TupleTableSlot *slot)
{
	MessageRow before;
	Admission admission;

	message_row_read(slot, &before);
	if (message_waits_endlessly(&before))
		return;

	const bool is_postponed = message_is_postponed(&before);
	const TimestampTz anchor =
		is_postponed ? if_close(pass, DatumGetTimestampTz(before.values[message_col_enqueued_at]), before.visible_at)
					 : DatumGetTimestampTz(before.values[message_col_delivered_at]);
	const int64 rest = stranded_rest(pass, slot, before.visible_at, anchor);
	/* a deadline by the new clock is raised to the time of the delivery */
	const bool is_raised = before.visible_at == anchor;
	MessageRow row = before;

	if (!row.nulls[message_col_receipt] && row.tag.phase != DeliveryPhase::given_back)
		row.visible_at = lease_end(pass, row.visible_at, rest, is_raised || !precedes_step(slot),
								   queue->options.visibility_timeout, max_visibility);
	else if (is_raised || precedes_step(slot))
		row.visible_at = delay_end(pass, row.visible_at, rest);
	if (row.visible_at == before.visible_at)
		return;
	if (!message_lock(messages, &before, pass->snapshot, queue->queue_id, false))
	{
		pass->again = 0;
		return;
	}
	if (!is_postponed)
		row.values[message_col_delivered_at] = TimestampTzGetDatum(Min(anchor, pass->now));
	if (!row.nulls[message_col_receipt])
	{
		/* a lease that has lost its permit is shortened all the same */
		work_admission_open(&admission, queue);
		(void) admission_extend(&admission, row.order, row.key_hash, false, before.visible_at, row.visible_at);
	}
	message_update(messages, &before, &row, queue->queue_id, false);
	pass->changes++;
}

void
follow_jobs(Pass *pass, const QueueRow *queue)
{
	const int changes = pass->changes;
	MessageTable messages;
	IndexScan scan;

	message_table_open(&messages, RowExclusiveLock);
	in_flight_scan_open(&scan, messages.table, in_flight_all, pass->snapshot);
	for (int16 priority = priority_low; priority <= priority_high; priority++)
	{
		message_scan_start(&scan, MarkedIndex::in_flight, queue->log_id, priority, pass->now + clock_tolerance);
		while (pass->changes < max_changes && index_scan_next(&scan))
			follow_job(pass, &messages, queue, scan.slot);
	}
	index_scan_close(&scan);
	message_table_close(&messages);
	if (pass->changes > changes)
		queue_tell(queue->queue_id);
}

void
follow_lease(Pass *pass, const QueueRow *queue, const Cursor *cursor, TimestampTz until)
{
	HeldLease held;

	if (lease_try(&held, (const pg_uuid_t *) cursor->lease.bytes, DT_NOBEGIN, &queue->tenant) == LeaseState::held &&
		lease_move_end(&held, queue, until))
		pass->changes++;
	else
		pass->again = 0;
	lease_close(&held);
}

void
follow_retry(Pass *pass, const GroupRow *group, int64 partition_id, TimestampTz until)
{
	EraHandle cursors;
	Cursor cursor;

	era_open(&cursors, &cursor_table);
	if (era_seek(&cursors, {partition_id, group->group_id}, pass->snapshot) == EraSeek::found &&
		era_lock(&cursors, false) == EraLock::ok)
	{
		cursor_read(&cursors, &cursor);
		cursor.blocked_until = until;
		cursor_store(&cursors, &cursor);
		era_update(&cursors);
		xact_notes_pending(own_install_id(), group->queue_id, group->group_id, partition_id);
		pass->changes++;
	}
	else
		pass->again = 0;
	era_close(&cursors);
}

/* A cursor does not record when it was written, so its group's last pop stands in for that. */
void
follow_cursor(Pass *pass, const LocalHash<GroupRow> *groups, TupleTableSlot *slot)
{
	int64 keys[2];
	Cursor cursor;
	QueueRow queue;

	cursor_read_slot(slot, keys, &cursor);

	const GroupRow *group = cursor.leased || cursor.blocked ? groups->find(keys[1]) : nullptr;
	const TimestampTz deadline = cursor.leased ? cursor.lease_until : cursor.blocked_until;

	if (group == nullptr || !is_from_future(deadline, pass->now) || !queue_find_by_id(group->queue_id, &queue))
		return;

	const int64 rest = stranded_rest(pass, slot, deadline, if_close(pass, group->active_at, deadline));
	TimestampTz until = deadline;

	if (cursor.leased)
		until = lease_end(pass, deadline, rest, !precedes_step(slot), queue.options.lease_time, max_lease_time);
	else if (precedes_step(slot))
		until = delay_end(pass, deadline, rest);
	if (until == deadline)
		return;
	if (cursor.leased)
		follow_lease(pass, &queue, &cursor, until);
	else
		follow_retry(pass, group, keys[0], until);
	queue_tell(queue.queue_id);
}

/* When initdb ran, which the system identifier records. A clock before that is certainly behind. */
TimestampTz
cluster_created_at()
{
	return time_t_to_timestamptz((pg_time_t) (GetSystemIdentifier() >> 32));
}

/* A group that was to start no later than its creation needs all that was pushed since the clock was set back. */
void
follow_start(Pass *pass, const GroupRow *group)
{
	if (!group->has_start || group->start_at > group->created_at || !is_from_future(group->start_at, pass->now) ||
		pass->now < cluster_created_at())
		return;
	if (group_move_start(group, last_step.earliest - (group->created_at - group->start_at)))
	{
		xact_notes_owe_queue(own_install_id(), group->queue_id);
		pass->changes++;
	}
	else
		pass->again = 0;
}

void
follow_groups(Pass *pass)
{
	LocalHash<GroupRow> groups;

	groups.create("queen groups");
	groups_each(pass->snapshot, [&](const GroupRow *group) { *groups.enter(group->group_id) = *group; });
	groups.each([&](const GroupRow *group) { follow_start(pass, group); });
	table_each(Table::log_cursors, pass->snapshot, [&](TupleTableSlot *slot) {
		if (pass->changes < max_changes)
			follow_cursor(pass, &groups, slot);
	});
}

int64
until_next_look()
{
	return Min(clock_look_interval, Max(next_pass - last_look.monotonic, USECS_PER_SEC));
}

} // namespace

int64
deadlines_follow_clock()
{
	const int64 noticed = last_step.noticed;

	history = clock_history_update();
	if (last_step.noticed != noticed)
		next_pass = 0;
	if (last_look.monotonic < next_pass)
		return until_next_look();

	Pass pass = {register_latest_snapshot(), GetCurrentTimestamp()};
	QueueRow queue;

	PushActiveSnapshot(pass.snapshot);
	follow_groups(&pass);
	for (int64 id = 0; pass.changes < max_changes && queue_find_from(id, &queue); id = queue.queue_id + 1)
		if (queue.kind == QueueKind::work)
			follow_jobs(&pass, &queue);
	PopActiveSnapshot();
	UnregisterSnapshot(pass.snapshot);
	/* only a pass that changes nothing is complete, since this one may fail to commit */
	if (pass.changes > 0)
	{
		ereport(LOG, (errmsg("queen: the clock was set back; deadlines brought forward: %d", pass.changes)));
		return 0;
	}
	next_pass = Max(pass.again,
					last_look.monotonic + Min((monotonic_now() - last_look.monotonic) * pass_share, USECS_PER_MINUTE));
	agenda_foresee(Chore::punctual, last_look.wall + Min(next_pass - last_look.monotonic, longest_sleep));
	return until_next_look();
}

} // namespace queen
