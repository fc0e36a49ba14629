/*
 * ack.cpp: queen.ack, extend, release, and their variants for several leases.
 *
 * Raises. Locks the cursors of the leases, in (partition, group) order. Works at every isolation level.
 */
#include "log/pop/ack.h"

#include "log/segments/log_reader.h"
#include "queue/event_counts.h"
#include "queue/queues.h"
#include "server/calls/call_site.h"
#include "server/calls/errors.h"
#include "server/rights/guards.h"

namespace queen
{

namespace
{

/* Count the lease's messages after an offset, except those that were deleted or erased. */
int64
count_left(const HeldLease *held, int64 up_to)
{
	SegmentTable segments;
	int64 count;

	segment_table_open(&segments);
	count = log_count_messages(&segments, held->partition_id, up_to + 1, held->cursor.batch_end);
	segment_table_close(&segments);
	return count;
}

/* An element of the argument "leases". */
struct ListedLease
{
	const pg_uuid_t *lease;
	core::LeaseToken token;
	int at; /* in the argument */
};

/* Returns the leases in locking order, so that two calls that share partitions cannot deadlock. */
LocalArray<ListedLease>
leases_argument(FunctionCallInfo fcinfo, int argno = 0, const char *what = "leases")
{
	LocalArray<ListedLease> listed = {};

	for (const Datum lease : elements_argument(fcinfo, argno, what))
		listed.append({DatumGetUUIDP(lease), lease_unpack(DatumGetUUIDP(lease)), listed.count});
	std::sort(listed.begin(), listed.end(), [](const ListedLease &a, const ListedLease &b) {
		return std::tie(a.token.partition_id, a.token.group_id, a.at) <
			   std::tie(b.token.partition_id, b.token.group_id, b.at);
	});
	return listed;
}

/*
 * Wait until other transactions have locked none of the leases, but for at most half of the time that the free ones
 * have left. Returns that limit.
 */
TimestampTz
await_leases(const LocalArray<ListedLease> &leases)
{
	const TimestampTz began = GetCurrentTimestamp();
	TimestampTz at_risk = DT_NOEND;

	for (;;)
	{
		const pg_uuid_t *locked = nullptr;
		TimestampTz until;

		for (const ListedLease &listed : leases)
			if (lease_await(listed.lease, DT_NOBEGIN, &at_risk))
				locked = listed.lease;
		until = at_risk == DT_NOEND ? at_risk : began + (at_risk - began) / 2;
		if (locked == nullptr || GetCurrentTimestamp() >= until)
			return until;
		(void) lease_await(locked, until, &at_risk);
	}
}

/*
 * Call use(held, listed) for each lease that is still held. This is what a heartbeat does, while its worker completes
 * the same leases in any order, and the worker must not deadlock with it. So we wait before we lock anything. Should a
 * lease be locked after that, we give up on it before a transaction that waits for us would check for a deadlock.
 */
template <typename Use>
void
each_held(const LocalArray<ListedLease> &leases, Use use)
{
	TimestampTz until = leases.count > 1 ? await_leases(leases) : (TimestampTz) DT_NOEND;
	bool holds_any = false;
	HeldLease held;

	for (const ListedLease &listed : leases)
		if (lease_try(&held, listed.lease, until) == LeaseState::held)
		{
			if (!holds_any)
				until = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), DeadlockTimeout / 2);
			holds_any = true;
			use(&held, listed);
		}
	lease_close(&held);
}

/* Never shortens the lease. Returns false if it has expired and lost its permit under max_in_flight. */
bool
extend(FunctionCallInfo fcinfo, HeldLease *held)
{
	QueueRow queue = {};
	int64 time;

	(void) queue_find_by_id(held->group.queue_id, &queue);
	time = PG_ARGISNULL(1) ? queue.options.lease_time
						   : interval_argument(fcinfo, 1, "lease_time", min_lease_time, max_lease_time);
	return lease_move_end(held, &queue, Max(held->cursor.lease_until, GetCurrentTimestamp() + time));
}

} // namespace

int64
lease_acknowledge(HeldLease *held, int64 up_to, bool goes_on)
{
	Cursor *cursor = &held->cursor;
	int64 count = 0;

	if (up_to > cursor->batch_end)
		raise_invalid(errmsg("up_to %lld is beyond the last message of the lease", (long long) up_to),
					  errdetail("The last message has offset %lld.", (long long) cursor->batch_end),
					  errhint("Pass the msg_offset of a message that the lease came with."));
	if (up_to > cursor->committed)
	{
		const bool has_no_gap = goes_on && cursor->batch_count == cursor->batch_end - cursor->committed;
		const int64 left =
			has_no_gap || up_to == cursor->batch_end ? cursor->batch_end - up_to : count_left(held, up_to);
		const bool was_retry = cursor->attempts > 1;

		/* what was deleted counts as completed with the first ack, so that it is counted once */
		count = cursor->batch_count - left;
		cursor->batch_count = (int32) left;
		cursor_advance(cursor, left > 0 ? up_to : cursor->batch_end);
		if (left == 0)
			cursor_complete_lease(cursor);
		if (left == 0 && was_retry)
			lease_end_window(held);
		Assert(cursor->leased ? cursor->committed < cursor->batch_end : cursor->committed == cursor->batch_end);
		lease_store(held);
		if (cursor->leased)
			lease_note_place(held->number, &held->cursors);
		lease_tell(held, left == 0 ? LeaseNews::acknowledged : LeaseNews::changed);
		event_note_group(own_install_id(), held->group.queue_id, held->group.group_id, Event::completed,
						 (uint64) count);
	}
	return count;
}

bool
lease_move_end(HeldLease *held, const QueueRow *queue, TimestampTz until)
{
	const TimestampTz was = held->cursor.lease_until;
	Admission admission = {};

	if (queue->queue_id != 0)
		group_admission_open(&admission, queue, held->group.group_id);
	held->cursor.lease_until = until;
	if (!admission_extend(&admission, held->partition_id, ledger::no_key, row_is_own(held->row), was, until))
		return false;
	lease_store(held);
	lease_tell(held, until < was ? LeaseNews::shortened : LeaseNews::changed);
	return true;
}

void
lease_release(HeldLease *held, int64 delay, text *reason)
{
	Cursor *cursor = &held->cursor;

	cursor_uncount_delivery(cursor);
	cursor->leased = false;
	if (delay == 0)
		lease_end_window(held);
	else
	{
		/* the delay and its reason belong to the new head, and end if that is deleted */
		cursor->attempt_offset = Max(cursor->attempt_offset, cursor->committed + 1);
		cursor->blocked = true;
		cursor->blocked_until = GetCurrentTimestamp() + delay;
		cursor_set_error(cursor, reason);
	}
	lease_store(held);
	lease_tell(held, LeaseNews::pending);
}

Acknowledged
ack_leases(FunctionCallInfo fcinfo, int argno, const char *what)
{
	Acknowledged done = {};
	HeldLease held;

	for (const ListedLease &listed : leases_argument(fcinfo, argno, what))
	{
		if (lease_open(&held, listed.lease) != LeaseState::held)
			continue;
		done.messages += lease_acknowledge(&held, held.cursor.batch_end);
		if (!lease_has_drained(&held))
			done.undrained.append(listed.token);
	}
	lease_close(&held);
	return done;
}

/* queen.ack(lease uuid, up_to bigint) returns bigint */
SQL_FUNCTION(queen_ack)
{
	const bool all = !has_filter(fcinfo, 1, "up_to");
	const int64 up_to = all ? 0 : PG_GETARG_INT64(1);
	HeldLease held;
	int64 count = 0;

	guard_write("queen.ack()");
	if (up_to < 0)
		raise_invalid(errmsg("up_to %lld is out of range", (long long) up_to), errhint("Offsets begin at 0."));
	if (lease_open(&held, lease_argument(fcinfo, 0)) == LeaseState::held)
		count = lease_acknowledge(&held, all ? held.cursor.batch_end : up_to);
	lease_close(&held);
	return Int64GetDatum(count);
}

/* queen.ack_all(leases uuid[]) returns bigint */
SQL_FUNCTION(queen_ack_all)
{
	guard_write("queen.ack_all()");
	return Int64GetDatum(ack_leases(fcinfo, 0, "leases").messages);
}

/* queen.extend(lease uuid, lease_time interval) returns timestamptz */
SQL_FUNCTION(queen_extend)
{
	const pg_uuid_t *lease;
	HeldLease held;

	guard_write("queen.extend()");
	lease = lease_argument(fcinfo, 0);
	if (lease_open(&held, lease) == LeaseState::completed)
		raise_completed(lease);
	if (!extend(fcinfo, &held))
		raise_lost(lease, "The lease has expired, and the group has reached max_in_flight since.");
	lease_close(&held);
	return TimestampTzGetDatum(held.cursor.lease_until);
}

/* queen.extend_all(leases uuid[], lease_time interval) returns uuid[] */
SQL_FUNCTION(queen_extend_all)
{
	LocalArray<ListedLease> leases;
	Datum *in_order; /* of the argument; 0 for a lease that is not held */
	int left = 0;

	guard_write("queen.extend_all()");
	leases = leases_argument(fcinfo);
	in_order = (Datum *) palloc0(sizeof(Datum) * (Size) leases.count);
	each_held(leases, [&](HeldLease *held, const ListedLease &listed) {
		if (extend(fcinfo, held))
			in_order[listed.at] = UUIDPGetDatum(listed.lease);
	});
	for (int i = 0; i < leases.count; i++)
		if (in_order[i] != 0)
			in_order[left++] = in_order[i];
	return PointerGetDatum(construct_array(in_order, left, UUIDOID, UUID_LEN, false, TYPALIGN_CHAR));
}

/* queen.release(lease uuid) returns boolean */
SQL_FUNCTION(queen_release)
{
	HeldLease held;
	bool released;

	guard_write("queen.release()");
	released = lease_open(&held, lease_argument(fcinfo, 0)) == LeaseState::held;
	if (released)
		lease_release(&held);
	lease_close(&held);
	return BoolGetDatum(released);
}

/* queen.release_all(leases uuid[]) returns integer */
SQL_FUNCTION(queen_release_all)
{
	int released = 0;

	guard_write("queen.release_all()");
	each_held(leases_argument(fcinfo), [&](HeldLease *held, const ListedLease &) {
		lease_release(held);
		released++;
	});
	return Int32GetDatum(released);
}

} // namespace queen
