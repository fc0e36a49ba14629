/*
 * due.cpp: which timers are due. See due.h; README.md explains marks and turns.
 *
 * Raises. Takes no locks. Its state is local to the process, and only a hint. Runs in the pulse and in fire_timers().
 */
#include "timers/due.h"

#include "server/clock.h"
#include "server/memory/containers.h"
#include "server/tables/damage.h"
#include "timers/clock_steps.h"
#include "timers/locked_queues.h"
#include "timers/timers.h"

namespace queen
{

namespace
{

/* Scans from the bottom run at this interval, but take at most 1/bottom_share of the time. */
constexpr core::Micros bottom_interval = 5'000'000;
constexpr core::Micros bottom_share = 50;
constexpr int max_batch_rows = 10000;
constexpr long max_marks = 4 * max_batch_rows; /* the most queues that have a mark of their own */
/* Queues visited for one batch: even one with nothing due costs a few index descents. */
constexpr int max_looks = 1000;

constexpr TimerMark bottom = {DT_NOBEGIN, {}};

struct QueueMark
{
	TimerQueueKey key;
	TimerMark mark = bottom;
};

/* Where a tenant's next turn begins. */
struct TenantTurn
{
	pg_uuid_t tenant;
	TimerQueueKey after; /* an empty name: at its first queue */
	int wraps;			 /* how often its last queue was passed since one of them had something due */
};

/* What this process knows of one incarnation of the table. */
struct Known
{
	Oid table;
	TimerMark low;			/* nothing is pending at or below it, unless a wakeup is on its way */
	core::Micros bottom_at; /* the next scan from the bottom, on the monotonic clock */
	bool backlog;			/* more than a batch was due, so queues take turns */
	bool was_full;			/* in a backlog: the last turns filled their batch */
	TimestampTz next;		/* in a backlog: the earliest future time that turns have seen */
	LocalHash<QueueMark, TimerQueueKey> queues;
	TimestampTz furthest; /* no queue's mark is later */
	LocalHash<TenantTurn, pg_uuid_t> turns;
	pg_uuid_t tenant; /* had the last turn, if in_round */
	bool in_round;
	int busy;		 /* tenants of this round that had something due, or may have */
	int busy_before; /* the same for the previous round */
	bool taking;	 /* this transaction has collected a batch */
	bool in_doubt;	 /* such a transaction rolled back, so the marks may be too high */
};

constinit Known known_timers = {};

bool
is_below(const TimerMark *mark, const TimerMark *other)
{
	return mark->at != other->at ? mark->at < other->at : memcmp(&mark->id, &other->id, UUID_LEN) < 0;
}

TimerMark
mark_of(TupleTableSlot *slot)
{
	return {slot_int8(slot, timer_col_visible_at), *DatumGetUUIDP(slot_datum(slot, timer_col_message_id))};
}

/* Scans (…, visible_at, message_id) after a mark: first the rest of the mark's instant, then later times. */
struct DueScan
{
	IndexScan scan;
	int prefix; /* number of scan keys that precede visible_at */
	TimerMark mark;
	bool in_instant;
};

void
start_later(DueScan *marked)
{
	marked->in_instant = false;
	marked->scan.nkeys = marked->prefix;
	if (marked->mark.at != DT_NOBEGIN)
		index_scan_add_key(&marked->scan, {key_above, marked->mark.at});
	index_scan_start(&marked->scan);
}

/* The scan is open and has its prefix's keys. */
void
marked_scan_start(DueScan *marked, const TimerMark *mark)
{
	marked->prefix = marked->scan.nkeys;
	marked->mark = *mark;
	if (mark->at == DT_NOBEGIN)
	{
		start_later(marked);
		return;
	}
	marked->in_instant = true;
	index_scan_add_key(&marked->scan, mark->at);
	index_scan_add_key(&marked->scan, {key_above, &marked->mark.id});
	index_scan_start(&marked->scan);
}

bool
marked_scan_next(DueScan *marked)
{
	const auto next = [scan = &marked->scan] {
		return scan->entries ? index_scan_next_entry(scan, ForwardScanDirection) : index_scan_next(scan);
	};

	if (next())
		return true;
	if (!marked->in_instant)
		return false;
	start_later(marked);
	return next();
}

Name
copy_name(TupleTableSlot *slot, TimerColumn column)
{
	const Name name = stored_name(slot_datum(slot, column));

	return {name_to_cstring(name), name.size};
}

/* The approximate size of a row's message. */
Size
size_of(TupleTableSlot *slot)
{
	Size size = 0;
	TimerRow row;

	read_columns(slot, timer_cols, row.values, row.nulls);
	for (TimerColumn column : {timer_col_message, timer_col_message_text, timer_col_payload, timer_col_headers})
		if (!row.nulls[column])
			size += toast_raw_datum_size(row.values[column]);
	return size;
}

/* A batch that is being collected. */
struct Collector
{
	DueBatch *batch;
	TimerTable *timers;
	Snapshot snapshot;
	TimestampTz now;
	int rows;
	Size bytes; /* how many more bytes of messages fit in the batch */
	int looks;	/* how many more queues may be visited */
};

bool
is_full(const Collector *collector)
{
	return collector->batch->count == collector->rows || collector->bytes == 0;
}

/* Add a row to the batch. Returns false if it is skipped because its queue is held. */
bool
add(Collector *collector, TupleTableSlot *slot, const TimerMark *mark)
{
	DueTimer *timer = &collector->batch->timers[collector->batch->count];
	const Size size = size_of(slot);
	bool isnull;
	QueueHold held;

	Assert(collector->batch->count < collector->rows && collector->bytes > 0);
	timer->tenant = *DatumGetUUIDP(slot_datum(slot, timer_col_tenant));
	timer->queue = copy_name(slot, timer_col_queue);
	held = locked_queue_state(&timer->tenant, timer->queue, mark->at);
	if (held == QueueHold::held)
		return false;
	collector->batch->count++;
	timer->tid = slot->tts_tid;
	timer->key = copy_name(slot, timer_col_key);
	timer->partition = copy_name(slot, timer_col_partition);
	timer->deliver_at = slot_int8(slot, timer_col_deliver_at);
	timer->mark = *mark;
	(void) slot_getattr(slot, timer_col_retry_at + 1, &isnull);
	timer->rank = held == QueueHold::trying ? DueRank::trying : isnull ? DueRank::fresh : DueRank::postponed;
	timer->priority = DatumGetInt16(slot_getattr(slot, timer_col_priority + 1, &isnull));
	if (isnull)
		timer->priority = 0;
	/* a message that exceeds the limit is still taken, and ends the batch */
	collector->bytes -= Min(size, collector->bytes);
	return true;
}

bool
by_destination(const DueTimer &left, const DueTimer &right)
{
	int order = due_queue_order(&left, &right);

	if (order == 0)
		order = name_order(left.partition, right.partition);
	return order != 0 ? order < 0 : is_below(&left.mark, &right.mark);
}

/* All timers of a destination get its highest rank, so that a postponed one keeps its place among them. */
void
sort_batch(DueBatch *batch)
{
	bool any_postponed = false;

	for (const DueTimer &timer : *batch)
		any_postponed |= timer.rank == DueRank::postponed;
	if (any_postponed)
	{
		std::sort(batch->begin(), batch->end(), by_destination);
		batch->each_run(same_destination, [](TimerSpan run) {
			DueRank rank = DueRank::fresh;

			for (const DueTimer &timer : run)
				rank = Max(rank, timer.rank);
			for (DueTimer &timer : run)
				timer.rank = rank;
		});
	}
	std::sort(batch->begin(), batch->end(), [](const DueTimer &left, const DueTimer &right) {
		return left.rank != right.rank ? left.rank < right.rank : by_destination(left, right);
	});
}

/* The highest mark before a time. */
TimerMark
below(TimestampTz at)
{
	TimerMark mark = {at - 1, {}};

	memset(&mark.id, 0xff, UUID_LEN);
	return mark;
}

/*
 * Collect the oldest timers, except those of held queues. Raises the low mark to just below the first due row, so that
 * later scans skip the dead entries before it. *low, where it begins, follows the due rows that it has seen.
 */
void
collect_oldest(Collector *collector, TimerMark *low)
{
	bool any = collector->batch->count > 0;
	int skipped = 0;
	DueScan marked = {};

	index_scan_open(&marked.scan, collector->timers->table, collector->timers->by_time, collector->snapshot);
	marked_scan_start(&marked, low);
	while (marked_scan_next(&marked))
	{
		const TimerMark mark = mark_of(marked.scan.slot);

		if (mark.at > collector->now)
		{
			collector->batch->next = mark.at;
			break;
		}
		/* a held queue may have thousands due: leave it to turns, which skip it as a whole */
		if (is_full(collector) || skipped == collector->rows)
		{
			collector->batch->more = true;
			break;
		}
		if (!any)
		{
			const TimerMark before = below(mark.at);

			if (is_below(&known_timers.low, &before))
				known_timers.low = before;
			any = true;
		}
		if (!add(collector, marked.scan.slot, &mark))
			skipped++;
		*low = mark;
	}
	index_scan_close(&marked.scan);
}

/* Move *low past the next index entry, whose row may be on a damaged page. Returns false if that is not due. */
bool
pass_over_entry(Collector *collector, TimerMark *low)
{
	DueScan marked = {};
	TimerMark mark = {DT_NOEND};

	index_scan_open(&marked.scan, collector->timers->table, collector->timers->by_time, collector->snapshot);
	marked.scan.entries = true;
	marked_scan_start(&marked, low);
	if (marked_scan_next(&marked))
		mark = {DatumGetTimestampTz(index_scan_entry(&marked.scan, 1)),
				*DatumGetUUIDP(index_scan_entry(&marked.scan, 2))};
	index_scan_close(&marked.scan);
	if (mark.at > collector->now)
		collector->batch->next = mark.at;
	else
		*low = mark;
	return mark.at <= collector->now;
}

/* ---- by turns ---- */

/* Advance to the next tenant that has an index entry. False at the end of a round. */
bool
next_tenant(IndexScan *scan)
{
	index_scan_set_keys(scan, {});
	if (known_timers.in_round)
		index_scan_set_keys(scan, {{key_above, &known_timers.tenant}});
	index_scan_start(scan);
	known_timers.in_round = index_scan_next_entry(scan, ForwardScanDirection);
	if (known_timers.in_round)
		known_timers.tenant = *DatumGetUUIDP(index_scan_entry(scan, 1));
	return known_timers.in_round;
}

/*
 * Find the tenant's next queue that has an index entry, dead or alive. Reads only the index, because a queue that was
 * drained under an old snapshot may begin with a hundred thousand dead entries.
 */
bool
next_queue(IndexScan *scan, const TimerQueueKey *after, TimerQueueKey *found)
{
	const text *name = cstring_to_text(after->name);

	/* SQL may have written a name that is too long; only collect_oldest finds those timers */
	do
	{
		index_scan_start(scan, {&after->tenant, {key_above, name}});
		if (!index_scan_next_entry(scan, ForwardScanDirection))
			return false;
		name = DatumGetTextPCopy(index_scan_entry(scan, 2));
	} while (VARSIZE_ANY_EXHDR(name) > max_name_bytes);
	*found = queue_key(&after->tenant, {VARDATA_ANY(name), (int) VARSIZE_ANY_EXHDR(name)});
	return true;
}

/* Collect up to quota due timers of a queue. Returns their number. */
int
collect_of_queue(Collector *collector, const TimerQueueKey *key, int quota)
{
	QueueMark *entry = known_timers.queues.enter(*key);
	DueScan marked = {};
	int count = 0;

	Assert(quota > 0);
	index_scan_open(&marked.scan, collector->timers->table, collector->timers->by_queue, collector->snapshot);
	index_scan_set_keys(&marked.scan, {&key->tenant, name_from_cstring(key->name)});
	marked_scan_start(&marked, is_below(&entry->mark, &known_timers.low) ? &known_timers.low : &entry->mark);
	while (count < quota && !is_full(collector) && marked_scan_next(&marked))
	{
		const TimerMark mark = mark_of(marked.scan.slot);

		if (mark.at > collector->now)
		{
			known_timers.next = Min(known_timers.next, mark.at);
			break;
		}
		/* a held queue keeps its mark */
		if (!add(collector, marked.scan.slot, &mark))
			break;
		count++;
		entry->mark = mark;
		known_timers.furthest = Max(known_timers.furthest, mark.at);
	}
	index_scan_close(&marked.scan);
	return count;
}

void
forget_queues()
{
	known_timers.queues.each([](const QueueMark *entry) { known_timers.queues.remove(entry->key); });
	known_timers.furthest = DT_NOBEGIN;
}

/*
 * List the current tenant's queues that have something due, from where its last turn ended, and collect the oldest
 * timer of each. Returns true once all its queues have been visited, possibly over several turns.
 */
bool
collect_first(Collector *collector, IndexScan *scan, TimerQueueKey *queues, int *count)
{
	TenantTurn *turn = known_timers.turns.enter(known_timers.tenant);
	TimerQueueKey first = {};

	turn->after.tenant = known_timers.tenant;
	while (collector->looks > 0 && !is_full(collector))
	{
		TimerQueueKey found;

		CHECK_FOR_INTERRUPTS();
		if (!next_queue(scan, &turn->after, &found))
		{
			turn->after.name[0] = '\0';
			turn->wraps = Min(turn->wraps + 1, 2);
			if (turn->wraps == 2)
				break;
			continue;
		}
		if (strcmp(found.name, first.name) == 0)
			return true;
		if (first.name[0] == '\0')
			first = found;
		collector->looks--;
		turn->after = found;
		if (collect_of_queue(collector, &found, 1) > 0)
		{
			Assert(*count < max_looks);
			queues[(*count)++] = found;
			turn->wraps = 0;
		}
	}
	return turn->wraps == 2;
}

/*
 * Divide the current tenant's turn equally among its queues. Returns true if it has nothing due. queues is scratch
 * space for max_looks keys.
 */
bool
collect_of_tenant(Collector *collector, IndexScan *scan, TimerQueueKey *queues)
{
	int count = 0;

	if (collect_first(collector, scan, queues, &count) && count == 0)
		return true;
	/* redistribute unused quotas */
	while (count > 0 && !is_full(collector))
	{
		const int quota = Max((collector->rows - collector->batch->count) / count, 1);
		int left = 0;

		for (int i = 0; i < count && !is_full(collector); i++)
			if (collect_of_queue(collector, &queues[i], quota) == quota)
				queues[left++] = queues[i];
		count = left;
	}
	return false;
}

/* Tenants get equal turns, however many queues they have. Returns true after a round that found nothing due. */
bool
collect_by_turns(Collector *collector)
{
	TimerQueueKey *queues = (TimerQueueKey *) palloc(sizeof(TimerQueueKey) * (Size) max_looks);
	const int rows = collector->rows;
	bool done = false;
	IndexScan scan;

	if (hash_get_num_entries(known_timers.queues.table) + max_looks > max_marks)
		forget_queues();
	index_scan_open(&scan, collector->timers->table, collector->timers->by_queue, collector->snapshot);
	scan.entries = true;
	while (!done && collector->looks > 0 && !is_full(collector))
	{
		if (next_tenant(&scan))
		{
			const int share = Max(rows / Max(known_timers.busy_before, known_timers.busy + 1), 1);

			collector->rows = Min(collector->batch->count + share, rows);
			known_timers.busy += !collect_of_tenant(collector, &scan, queues);
			collector->rows = rows;
		}
		else
		{
			done = known_timers.busy == 0;
			known_timers.busy_before = known_timers.busy;
			known_timers.busy = 0;
		}
	}
	index_scan_close(&scan);
	pfree(queues);
	return done;
}

void
reset_known(Oid table)
{
	known_timers.queues.destroy();
	known_timers.turns.destroy();
	if (known_timers.table != table)
		locked_queues_forget();
	known_timers = {};
	known_timers.queues.create("queen timer queues", TopMemoryContext);
	known_timers.turns.create("queen timer turns", TopMemoryContext);
	known_timers.low = bottom;
	known_timers.furthest = DT_NOBEGIN;
	known_timers.table = table;
}

} // namespace

/* Never raises. */
static void
due_ended(bool committed)
{
	rules_follow_clock_ended(committed);
	known_timers.in_doubt |= known_timers.taking && !committed;
	known_timers.taking = false;
}

int
due_queue_order(const DueTimer *left, const DueTimer *right)
{
	const int order = memcmp(&left->tenant, &right->tenant, UUID_LEN);

	return order != 0 ? order : name_order(left->queue, right->queue);
}

bool
same_queue(const DueTimer *left, const DueTimer *right)
{
	return due_queue_order(left, right) == 0;
}

bool
same_destination(const DueTimer *left, const DueTimer *right)
{
	return same_queue(left, right) && name_order(left->partition, right->partition) == 0;
}

const TransactionParticipant due_participant = {nullptr, nullptr, due_ended, nullptr, nullptr, nullptr};

void
due_lower(TimestampTz at)
{
	if (known_timers.table == InvalidOid)
		return;
	/* its tenant may have had its turn in the last round already */
	known_timers.next = Min(known_timers.next, at);
	/* in a backlog, the queues' marks are ahead of the low mark */
	if (at <= known_timers.furthest)
		forget_queues();
	if (at <= known_timers.low.at)
		known_timers.low = below(at);
}

void
due_from_bottom()
{
	known_timers.bottom_at = 0;
}

void
due_collect(TimerTable *timers, Snapshot snapshot, TimestampTz now, int rows, Size bytes, DueBatch *batch)
{
	Collector collector = {batch, timers, snapshot, now, Min(rows, max_batch_rows), bytes, max_looks};
	const core::Micros began = monotonic_now();
	TimestampTz moved_to;
	bool turns;

	Assert(rows > 0 && bytes > 0);
	Assert(snapshot->regd_count > 0);
	if (known_timers.table != RelationGetRelid(timers->table) || known_timers.in_doubt)
		reset_known(RelationGetRelid(timers->table));
	locked_queues_begin(began, due_lower);
	known_timers.taking = true;
	/* the snapshot does not see what this moves, so the next step must follow at once */
	moved_to = rules_follow_clock(timers);
	if (moved_to != DT_NOEND)
	{
		due_lower(moved_to);
		*batch = {{}, true, moved_to, false};
		return;
	}
	*batch = {};
	batch->next = DT_NOEND;
	batch->timers = (DueTimer *) palloc(sizeof(DueTimer) * (Size) collector.rows);
	batch->complete = began >= known_timers.bottom_at;
	if (batch->complete)
	{
		known_timers.low = bottom;
		forget_queues();
	}
	/* turns cannot pass over a damaged page */
	const bool is_damaged = damage_is_recent();

	turns = known_timers.backlog && known_timers.was_full && !is_damaged;
	if (!turns)
	{
		TimerMark low = known_timers.low;

		if (!is_damaged)
			collect_oldest(&collector, &low);
		else
			while (!unless_damaged([&] { collect_oldest(&collector, &low); }) && pass_over_entry(&collector, &low))
				CHECK_FOR_INTERRUPTS();
		if (!batch->more)
			known_timers.low = low;
		else if (!known_timers.backlog && !is_damaged)
		{
			known_timers.next = DT_NOEND;
			known_timers.in_round = false;
			known_timers.turns.each([](const TenantTurn *turn) { known_timers.turns.remove(turn->tenant); });
			turns = true;
		}
		else
			/* turns are crossing many idle queues; meanwhile deliver the oldest timers */
			turns = batch->count == 0;
		known_timers.backlog = batch->more;
		known_timers.was_full = true;
	}
	if (turns)
	{
		batch->count = 0;
		collector.bytes = bytes;
		batch->more = !collect_by_turns(&collector);
		batch->next = known_timers.next;
		batch->complete = false;
		known_timers.backlog = batch->more;
		known_timers.was_full = is_full(&collector);
	}
	batch->complete &= !known_timers.backlog;
	if (began >= known_timers.bottom_at)
	{
		const core::Micros ended = monotonic_now();

		known_timers.bottom_at = ended + Max(bottom_interval, (ended - began) * bottom_share);
	}
	sort_batch(batch);
}

} // namespace queen
