/*
 * work_states.cpp: the stored counts of work queues, corrected for what time has changed, and their oldest messages.
 *
 * Visits messages that are in flight or overdue and the oldest new ones, or all messages if that is less work.
 *
 * Raises. Locks: AccessShareLock on tables. Runs in the keeper and in backends, also on a standby.
 */
#include "monitor/collector_parts.h"

#include "server/processes/agenda.h"
#include "server/tables/damage.h"
#include "workqueue/counts/repair_requests.h"
#include "workqueue/counts/shard_rows.h"
#include "workqueue/end/ending.h"
#include "workqueue/rows/message_rows.h"
#include "workqueue/take/side_line.h"

namespace queen
{

namespace
{

/* In a sequential scan, a page or so many messages take as long as an index seek. */
constexpr int64 messages_per_seek = 7;

/* A collection is slow if it takes more microseconds than this, plus some for each message and seek. */
constexpr int64 expected_time = 10 * 1000;
constexpr int64 expected_time_per_visit = 5;

/* Queues in which one collection looks for messages that are not counted. */
constexpr int max_probed = 32;
constinit int64 next_probed = 0; /* a log_id */

/* The messages whose rows are in one state. */
struct StateTally
{
	int64 stored; /* according to the rollup */
	int64 seen;
	bool seen_all;
};

/* Where the index scans of a priority begin: at the bottom, unless a snapshot is held (see README.md). */
struct Floors
{
	int64 ready = core::mark_bottom;		   /* an enqueue_order */
	TimestampTz in_flight = core::mark_bottom; /* a visible_at */
	int64 keyed = keyed_orders;				   /* an enqueue_order of messages with a key */
};

/* Distant messages are read again after this many microseconds, or after so many for each if their number changes. */
constexpr int64 distant_kept = 15 * USECS_PER_MINUTE;
constexpr int64 distant_kept_per_message = 100;

/* Fewer are read by each collection. */
constexpr int64 many_distant = 1000;

/* The messages in flight that are hidden for longer than any lease, and may stay so for weeks. */
struct Distant
{
	TimestampTz read_at;
	int64 count;
	int64 postponed;
	int64 waiting;
	TimestampTz oldest;
	JobTroubles troubles;

	/* Their least visible_at. No lease reaches it while they are kept. */
	TimestampTz
	from() const
	{
		return read_at + distant_kept + max_visibility + 1;
	}
};

/* One priority of a queue. */
struct PriorityTally
{
	QueueState *queue;
	int16 priority;
	QueueGauges *gauges;
	StateTally ready;
	StateTally in_flight;
	Floors floors;
	Distant distant;
};

struct WorkQueue
{
	int64 log_id;
	PriorityTally lanes[priority_count];
};

struct WorkStatePass
{
	Snapshot snapshot;
	TimestampTz now;
	LocalArray<WorkQueue> queues; /* by log_id */
	MessageTable messages;
	IndexScan ready;
	IndexScan in_flight;
	bool afresh;
	bool from_floors;
	TimestampTz expiry_floor; /* an expires_at, of all queues */
	int64 visits;			  /* messages and seeks */
};

/* The index of the first queue with at least this log_id. */
int
first_from(const LocalArray<WorkQueue> &queues, int64 log_id)
{
	int first = 0;

	for (int last = queues.count; first < last;)
	{
		const int middle = first + (last - first) / 2;

		if (queues.items[middle].log_id < log_id)
			first = middle + 1;
		else
			last = middle;
	}
	return first;
}

/* Null for a dropped or purged log, whose rows are deleted later, and for an invalid priority written by SQL. */
PriorityTally *
lane_of(const LocalArray<WorkQueue> &queues, int64 log_id, int16 priority)
{
	const int i = first_from(queues, log_id);

	if (i == queues.count || queues.items[i].log_id != log_id || priority < priority_low || priority > priority_high)
		return nullptr;
	return &queues.items[i].lanes[priority - priority_low];
}

template <typename Visit>
void
each_lane(const WorkStatePass *pass, Visit visit)
{
	for (WorkQueue &queue : pass->queues)
	{
		CHECK_FOR_INTERRUPTS();
		for (PriorityTally &lane : queue.lanes)
			visit(&lane);
	}
}

/* Look at a message that is hidden until a later time, and has been counted as in flight. */
void
note_in_flight(QueueGauges *gauges, TupleTableSlot *slot)
{
	agenda_foresee(Chore::statistics, slot_int8(slot, message_col_visible_at));
	if (awaits_step(slot))
	{
		gauges->in_flight--;
		return;
	}
	gauges->oldest_in_flight = Min(gauges->oldest_in_flight, slot_int8(slot, message_col_enqueued_at));
	if (slot_attisnull(slot, message_col_receipt + 1))
		(slot_attisnull(slot, message_col_delivered_at + 1) ? gauges->postponed : gauges->retrying)++;
}

bool
is_exhausted(const QueueState *queue, TupleTableSlot *slot)
{
	const int32 attempts = DatumGetInt16(slot_datum(slot, message_col_attempts));

	if (MessageRow row; !slot_attisnull(slot, message_col_receipt + 1))
	{
		message_row_read(slot, &row);
		if (row.tag.phase == DeliveryPhase::once || delivery_is_no_attempt(row.tag))
			return row.tag.phase == DeliveryPhase::once;
	}
	if (attempts == 0 || slot_attisnull(slot, message_col_headers + 1))
		return attempts >= queue->max_attempts;
	return attempts >= job_max_attempts(queue->max_attempts, slot_datum(slot, message_col_headers));
}

void
count_message(PriorityTally *lane, TupleTableSlot *slot, TimestampTz now)
{
	const bool delivered = !slot_attisnull(slot, message_col_visible_at + 1);
	QueueGauges *gauges = lane->gauges;

	(delivered ? lane->in_flight : lane->ready).seen++;
	if (delivered)
		job_troubles_note(&lane->queue->troubles, lane->queue->queue_id, slot, now);
	if (delivered && slot_int8(slot, message_col_visible_at) > now)
	{
		gauges->in_flight++;
		note_in_flight(gauges, slot);
	}
	else if (expiry_of_slot(slot) <= now)
		gauges->expired++;
	else if (is_exhausted(lane->queue, slot))
		gauges->exhausted++;
	else
	{
		const TimestampTz since =
			slot_int8(slot, delivered && awaits_step(slot) ? message_col_visible_at : message_col_enqueued_at);

		gauges->ready++;
		gauges->lapsed += delivered;
		gauges->oldest_ready = Min(gauges->oldest_ready, since);
	}
}

/* ---- floors ---- */

/* What a slow collection, and each one after it, leaves for the next. */
struct SavedFloors
{
	Oid install_id;		 /* InvalidOid: there are none */
	TransactionId until; /* once the horizon is here, a scan from the bottom can remove the dead index entries */
	TimestampTz expiry;
	LocalArray<WorkQueue> queues; /* only log_id and floors stay valid */
};

constinit SavedFloors saved = {};

void
load_floors(WorkStatePass *pass)
{
	pass->from_floors = saved.install_id == pass->messages.install_id &&
						TransactionIdPrecedes(GetOldestNonRemovableTransactionId(pass->messages.table), saved.until);
	pass->expiry_floor = pass->from_floors ? saved.expiry : DT_NOBEGIN;
	if (!pass->from_floors)
	{
		if (saved.queues.items != nullptr)
			pfree(saved.queues.items);
		saved = {};
		return;
	}
	each_lane(pass, [](PriorityTally *lane) {
		const MarkKey key = {saved.install_id, lane->queue->log_id, lane->priority, MarkedIndex::in_flight};

		if (const PriorityTally *before = lane_of(saved.queues, lane->queue->log_id, lane->priority))
			lane->floors = before->floors;
		lane->floors.in_flight = scan_mark(&key);
	});
}

void
save_floors(const WorkStatePass *pass)
{
	saved.queues.reserve(pass->queues.count, TopMemoryContext);
	saved.queues.count = 0;
	for (const WorkQueue &queue : pass->queues)
		saved.queues.append(queue);
	saved.install_id = pass->messages.install_id;
	saved.expiry = pass->expiry_floor;
	if (!pass->from_floors)
		saved.until = XidFromFullTransactionId(ReadNextFullTransactionId());
}

/* ---- distant messages ---- */

/* The queues that had many at the last collection; only log_id and distant stay valid. */
constinit LocalArray<WorkQueue> with_distant = {};
constinit Oid with_distant_install_id = InvalidOid;

void
save_distant(const WorkStatePass *pass)
{
	with_distant.reserve(1, TopMemoryContext);
	with_distant.count = 0;
	with_distant_install_id = pass->messages.install_id;
	for (const WorkQueue &queue : pass->queues)
		if (std::ranges::any_of(queue.lanes,
								[](const PriorityTally &lane) { return lane.distant.count >= many_distant; }))
			with_distant.append(queue);
}

/* Visit only the near messages in flight, and take the others from an earlier collection. Returns false if it cannot. */
bool
reuse_distant(WorkStatePass *pass, PriorityTally *lane)
{
	const PriorityTally *before = lane_of(with_distant, lane->queue->log_id, lane->priority);

	if (pass->afresh || with_distant_install_id != pass->messages.install_id || before == nullptr)
		return false;

	const Distant &distant = before->distant;
	const int64 age = pass->now - distant.read_at;
	QueueGauges gauges = *lane->gauges;
	JobTroubles troubles = distant.troubles;
	int64 count = gauges.in_flight;

	if (distant.count < many_distant || age < 0 || age > distant_kept)
		return false;
	message_scan_start_until(&pass->in_flight, MarkedIndex::in_flight, lane->queue->log_id, lane->priority,
							 pass->now + 1, distant.from() - 1);
	for (; index_scan_next(&pass->in_flight); count--)
	{
		note_in_flight(&gauges, pass->in_flight.slot);
		job_troubles_note(&troubles, lane->queue->queue_id, pass->in_flight.slot, pass->now);
	}
	pass->visits += lane->gauges->in_flight - count;
	/* this also holds if none is left, or the stored count is too low */
	if (count != distant.count && age >= Min(count, distant.count) * distant_kept_per_message)
		return false;

	const int64 waiting = count * distant.waiting / distant.count;
	const int64 postponed = count * (distant.postponed + distant.waiting) / distant.count - waiting;

	gauges.in_flight -= waiting;
	gauges.postponed += postponed;
	gauges.retrying += count - postponed - waiting;
	gauges.oldest_in_flight = Min(gauges.oldest_in_flight, distant.oldest);
	*lane->gauges = gauges;
	lane->distant = distant;
	job_troubles_add(&lane->queue->troubles, troubles);
	return true;
}

/* ---- by the indexes ---- */

/* Count the expired messages that scan_lapsed will not see. One scan serves all queues. */
void
scan_expired(WorkStatePass *pass)
{
	IndexScan expired;

	message_scan_open(&expired, &pass->messages, MarkedIndex::expiry, pass->snapshot);
	index_scan_start(&expired, {{key_from, pass->expiry_floor}, {key_up_to, pass->now}});
	pass->expiry_floor = pass->now;
	while (index_scan_next(&expired))
	{
		PriorityTally *lane;
		MessageRow row;

		message_row_read(expired.slot, &row);
		if (row.expires_at == expires_never)
			continue;
		pass->expiry_floor = Min(pass->expiry_floor, row.expires_at);
		pass->visits++;
		lane = lane_of(pass->queues, row.log_id, row.priority);
		if (lane != nullptr &&
			(!row.in_flight || (row.visible_at <= pass->now && row.visible_at < lane->floors.in_flight)))
			count_message(lane, expired.slot, pass->now);
	}
	index_scan_close(&expired);
}

/* Count the messages whose visibility timeout has ended. */
void
scan_lapsed(WorkStatePass *pass, PriorityTally *lane)
{
	IndexScan *scan = &pass->in_flight;

	message_scan_start_until(scan, MarkedIndex::in_flight, lane->queue->log_id, lane->priority, lane->floors.in_flight,
							 pass->now);
	while (index_scan_next(scan))
	{
		pass->visits++;
		count_message(lane, scan->slot, pass->now);
	}
}

/* The first message in a range of orders that was never delivered and has not expired, even if it is being dequeued. */
bool
find_oldest_ready(WorkStatePass *pass, PriorityTally *lane, int64 *floor, int64 last)
{
	IndexScan *scan = &pass->ready;

	message_scan_start_until(scan, MarkedIndex::ready, lane->queue->log_id, lane->priority, *floor, last);
	while (index_scan_next(scan))
	{
		pass->visits++;
		if (expiry_of_slot(scan->slot) <= pass->now)
			continue;
		*floor = slot_int8(scan->slot, message_col_order);
		lane->gauges->oldest_ready = Min(lane->gauges->oldest_ready, slot_int8(scan->slot, message_col_enqueued_at));
		return true;
	}
	return false;
}

/* The side line is in the order of keys, so each key's first job there may be the oldest. */
void
find_oldest_in_side_line(WorkStatePass *pass, PriorityTally *lane)
{
	const MarkKey key = {pass->messages.install_id, lane->queue->log_id, lane->priority, MarkedIndex::side_line};
	int64 order = Max(pass->from_floors ? scan_mark(&key) : core::mark_bottom, side_line_orders);

	while (find_oldest_ready(pass, lane, &order, PG_INT64_MAX))
		order = side_line_next_section(order);
}

/*
 * Visit the messages in flight; an index on their age would slow down every delivery. Starting with the last leases
 * and stopping at their number avoids most entries of completed messages.
 */
bool
find_oldest_in_flight(WorkStatePass *pass, PriorityTally *lane)
{
	IndexScan *scan = &pass->in_flight;
	QueueGauges *gauges = lane->gauges;
	const int64 hidden = gauges->in_flight;
	JobTroubles troubles = {};
	int64 seen = 0;

	if (reuse_distant(pass, lane))
		return true;
	lane->distant = {pass->now};
	message_scan_start(scan, MarkedIndex::in_flight, lane->queue->log_id, lane->priority, pass->now + 1);
	for (; seen < hidden && index_scan_next(scan, BackwardScanDirection); seen++)
	{
		note_in_flight(gauges, scan->slot);
		job_troubles_note(&troubles, lane->queue->queue_id, scan->slot, pass->now);
		/* these come first, so the gauges are theirs so far */
		if (slot_int8(scan->slot, message_col_visible_at) >= lane->distant.from())
			lane->distant = {
				pass->now, seen + 1, gauges->postponed, hidden - gauges->in_flight, gauges->oldest_in_flight, troubles};
	}
	job_troubles_add(&lane->queue->troubles, troubles);
	pass->visits += seen;
	return seen > 0;
}

/* Seeks only where something is counted, so ten thousand empty queues cost no more than their rows of counts. */
void
scan_lane(WorkStatePass *pass, PriorityTally *lane)
{
	const int64 unexpired = lane->ready.stored - lane->ready.seen;
	Gauges *gauges = lane->gauges;

	if (lane->in_flight.stored != 0)
		scan_lapsed(pass, lane);
	gauges->in_flight = lane->in_flight.stored - lane->in_flight.seen;
	gauges->ready += unexpired;
	/* if a scan from the bottom finds no message, there is none and the count is wrong */
	if (gauges->in_flight > 0 && !find_oldest_in_flight(pass, lane))
		lane->in_flight.seen_all = !pass->from_floors;
	if (unexpired > 0)
	{
		const bool keyless = find_oldest_ready(pass, lane, &lane->floors.ready, keyed_orders - 1);
		const int64 keyed_floor = lane->floors.keyed;

		if (find_oldest_ready(pass, lane, &lane->floors.keyed, PG_INT64_MAX))
			find_oldest_in_side_line(pass, lane);
		else if (!keyless)
			lane->ready.seen_all = !pass->from_floors;
		/* new jobs come below the side line */
		if (lane->floors.keyed >= side_line_orders)
			lane->floors.keyed = keyed_floor;
	}
	pass->visits += (lane->in_flight.stored != 0) + (gauges->in_flight > 0) + (unexpired > 0);
}

void
probe_tally(IndexScan *scan, MarkedIndex index, const PriorityTally &lane, StateTally *tally)
{
	if (tally->stored != 0 || tally->seen != 0)
		return;
	message_scan_start(scan, index, lane.queue->log_id, lane.priority, core::mark_bottom);
	tally->seen = index_scan_next(scan);
}

/* Messages written with triggers disabled may exist where none are counted. Check a few queues, in rotation. */
void
probe(WorkStatePass *pass)
{
	const int count = pass->queues.count;
	/* a keeper may live for one collection only */
	int at = next_probed == 0 && !pass->afresh ? (int) pg_prng_uint64_range(&pg_global_prng_state, 0, (uint64) count)
											   : first_from(pass->queues, next_probed);

	for (int n = Min(count, max_probed); n > 0; n--)
	{
		for (PriorityTally &lane : pass->queues.items[at++ % count].lanes)
		{
			probe_tally(&pass->ready, MarkedIndex::ready, lane, &lane.ready);
			probe_tally(&pass->in_flight, MarkedIndex::in_flight, lane, &lane.in_flight);
			pass->visits += 2;
		}
		next_probed = pass->queues.items[at % count].log_id;
	}
}

void
scan_indexes(WorkStatePass *pass)
{
	const TimestampTz began = GetCurrentTimestamp();

	message_scan_open(&pass->ready, &pass->messages, MarkedIndex::ready, pass->snapshot);
	message_scan_open(&pass->in_flight, &pass->messages, MarkedIndex::in_flight, pass->snapshot);
	load_floors(pass);
	scan_expired(pass);
	each_lane(pass, [&](PriorityTally *lane) { scan_lane(pass, lane); });
	if (!pass->from_floors)
		probe(pass);
	index_scan_close(&pass->in_flight);
	index_scan_close(&pass->ready);
	if (!pass->afresh)
		save_distant(pass);
	if (pass->from_floors || GetCurrentTimestamp() - began > expected_time + expected_time_per_visit * pass->visits)
		save_floors(pass);
}

/* ---- by the table ---- */

/* With many shallow queues there would be about as many seeks as messages. */
bool
table_is_cheaper(const WorkStatePass *pass)
{
	int64 messages = 0;
	int64 seeks = 0;

	each_lane(pass, [&](const PriorityTally *lane) {
		messages += lane->gauges->messages;
		seeks += (lane->ready.stored != 0) + 2 * (lane->in_flight.stored != 0);
	});
	return (int64) RelationGetNumberOfBlocks(pass->messages.table) + messages / messages_per_seek < seeks;
}

void
scan_table(const WorkStatePass *pass)
{
	PriorityTally *last = nullptr;

	each_lane(pass, [](PriorityTally *lane) { lane->ready.seen_all = lane->in_flight.seen_all = true; });
	table_each(Table::messages, pass->snapshot, [&](TupleTableSlot *slot) {
		slot_getsomeattrs(slot, message_col_attempts + 1);

		const int64 log_id = slot_int8(slot, message_col_log_id);
		const int16 priority = DatumGetInt16(slot_datum(slot, message_col_priority));

		if (last == nullptr || last->queue->log_id != log_id || last->priority != priority)
			last = lane_of(pass->queues, log_id, priority);
		if (last != nullptr)
			count_message(last, slot, pass->now);
	});
}

void
scan_messages(WorkStatePass *pass)
{
	message_table_open(&pass->messages, AccessShareLock);
	if (table_is_cheaper(pass))
		scan_table(pass);
	else
		scan_indexes(pass);
	message_table_close(&pass->messages);
}

/* ---- the stored counts ---- */

void
add_shard(const WorkStatePass *pass, const ShardCounts *counts)
{
	if (PriorityTally *lane = lane_of(pass->queues, counts->log_id, counts->priority))
	{
		lane->ready.stored += counts->ready;
		lane->in_flight.stored += counts->in_flight;
		lane->gauges->messages += counts->ready + counts->in_flight;
	}
}

/* Without what time has done to them, and without ages. */
void
show_stored_counts(PriorityTally *lane)
{
	*lane->gauges = {};
	lane->gauges->ready = lane->ready.stored;
	lane->gauges->in_flight = lane->in_flight.stored;
	lane->gauges->messages = lane->ready.stored + lane->in_flight.stored;
}

/* A wrong count is never clamped: the views would be wrong, and nobody would know. */
void
check_tally(const PriorityTally *lane, const StateTally &tally, const char *state)
{
	if (tally.seen_all ? tally.stored == tally.seen : tally.stored >= tally.seen)
		return;
	repair_request_add(own_install_id(), lane->queue->log_id, DriftFinder::collection);
	ereport(ERROR,
			(errcode(errcode_state_drifted),
			 errmsg("could not collect the state of queue \"%s\": its count of %s messages is wrong", lane->queue->name,
					state),
			 errdetail("The count for priority %s is %lld, but %s%lld exist.", priority_text(lane->priority),
					   (long long) tally.stored, tally.seen_all ? "" : "at least ", (long long) tally.seen),
			 errhint("A background worker repairs the counts. If none is running, call queen.rollup_rebuild().")));
}

} // namespace

void
work_states_collect(Collection *collection, Snapshot snapshot, bool afresh)
{
	WorkStatePass pass = {snapshot, collection->now};

	pass.afresh = afresh;
	for (QueueState &state : collection->queues)
		if (state.kind == QueueKind::work)
		{
			WorkQueue *queue = pass.queues.append({state.log_id});

			for (int i = 0; i < priority_count; i++)
				queue->lanes[i] = {&state, (int16) (i + priority_low), &state.gauges[i]};
		}
	if (pass.queues.count == 0)
		return;
	pass.queues.sort_by(&WorkQueue::log_id);
	shard_rows_each(snapshot, std::bind_front(add_shard, &pass));
	if (!unless_damaged([&] { scan_messages(&pass); }))
		return each_lane(&pass, show_stored_counts);
	each_lane(&pass, [](const PriorityTally *lane) {
		check_tally(lane, lane->ready, "ready");
		check_tally(lane, lane->in_flight, "in-flight");
	});
}

} // namespace queen
