/*
 * due.cpp: which timers are due. See due.h; README.md says why scans start at marks.
 *
 * Raises. No locks but the table's. What it remembers is this process's own, and a hint. Runs in the pulse, and where fire_timers() is called.
 */
#include "timers/due.h"

#include "hotlist/pool.h"
#include "timers/holds.h"

namespace queen
{

namespace
{

/* A scan from the bottom comes that often, but takes no more than one part in walk_share of the time. */
constexpr core::Micros bottom_interval = 5'000'000;
constexpr core::Micros bottom_share = 50;
/* Queues whose marks are remembered. */
constexpr long most_marks = 4 * most_due_rows;
/* Queues that a batch by turns looks at: what has nothing due costs some descents. */
constexpr int most_looks = 1000;

struct QueueMark
{
	QueueKey key;
	TimerMark mark;
};

/* Where a tenant's next turn begins. The hash key is the tenant. */
struct Turn
{
	QueueKey behind; /* an empty name: at its first queue */
	int wraps;		 /* how often its last queue was passed since one of them had something due */
};

/* What this process knows of one incarnation of the table. */
struct Known
{
	Oid table;
	TimerMark low;			/* nothing pending at or below, but for what was told */
	core::Micros bottom_at; /* when the next scan is to begin at the bottom, by a clock that nobody sets */
	bool backlog;			/* more was due than a batch takes: queues take turns until there is no more than that */
	bool was_full;			/* … and the last batch was filled by turns */
	TimestampTz next;		/* … and the first time that was met by turns and had not come */
	HTAB *queues;
	TimestampTz furthest; /* no mark of a queue is later */
	HTAB *turns;
	pg_uuid_t tenant; /* who had the last turn, if in_round */
	bool in_round;
	int busy;		 /* tenants of this round that had something due, or may have */
	int busy_before; /* the same of the previous round */
	bool taking;	 /* this transaction has taken a batch: if it is rolled back all of it is pending */
	bool in_doubt;
};

constexpr TimerMark bottom = {DT_NOBEGIN, {}};

constinit Known known = {};

bool
is_below(const TimerMark *mark, const TimerMark *other)
{
	return mark->at != other->at ? mark->at < other->at : memcmp(&mark->id, &other->id, UUID_LEN) < 0;
}

TimerMark
mark_of(TupleTableSlot *slot)
{
	TimerMark mark;

	mark.at = slot_int8(slot, timer_col_visible_at);
	mark.id = *DatumGetUUIDP(slot_datum(slot, timer_col_message_id));
	return mark;
}

/* A scan over (…, visible_at, message_id) behind a mark: first the rest of the mark's instant, then what is later. */
struct MarkedScan
{
	IndexScan scan;
	int prefix; /* keys before the time */
	TimerMark mark;
	bool in_instant;
};

void
start_later(MarkedScan *marked)
{
	marked->in_instant = false;
	marked->scan.nkeys = marked->prefix;
	if (marked->mark.at != DT_NOBEGIN)
		index_scan_add_key(&marked->scan, {key_above, marked->mark.at});
	index_scan_start(&marked->scan);
}

/* The scan is open and has its prefix's keys. */
void
marked_scan_start(MarkedScan *marked, const TimerMark *mark)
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
marked_scan_next(MarkedScan *marked)
{
	if (index_scan_next(&marked->scan))
		return true;
	if (!marked->in_instant)
		return false;
	start_later(marked);
	return index_scan_next(&marked->scan);
}

Name
copy_name(TupleTableSlot *slot, TimerColumn column)
{
	const text *value = DatumGetTextPP(slot_datum(slot, column));
	const int size = (int) VARSIZE_ANY_EXHDR(value);
	char *copy = (char *) palloc((Size) size + 1);

	memcpy(copy, VARDATA_ANY(value), (Size) size);
	copy[size] = '\0';
	return {copy, size};
}

/* Bytes that the message of a row will have, about. */
Size
size_of(TupleTableSlot *slot)
{
	constexpr TimerColumn columns[] = {timer_col_message, timer_col_payload, timer_col_headers};
	Size size = 0;

	for (TimerColumn column : columns)
	{
		bool isnull;
		const Datum value = slot_getattr(slot, column + 1, &isnull);

		if (!isnull)
			size += toast_raw_datum_size(value);
	}
	return size;
}

/* A batch that is being collected. */
struct Collector
{
	DueBatch *batch;
	TimestampTz now;
	int rows;
	Size bytes; /* left */
	int looks;	/* left */
};

bool
is_full(const Collector *collector)
{
	return collector->batch->count == collector->rows || collector->bytes == 0;
}

/* False when the queue is held, and the timer is passed by. */
bool
add(Collector *collector, TupleTableSlot *slot, const TimerMark *mark)
{
	DueTimer *timer = &collector->batch->timers[collector->batch->count];
	const Size size = size_of(slot);
	bool isnull;
	Hold held;

	timer->tenant = *DatumGetUUIDP(slot_getattr(slot, timer_col_tenant + 1, &isnull));
	timer->queue = copy_name(slot, timer_col_queue);
	held = hold_of(&timer->tenant, timer->queue, mark->at);
	if (held == Hold::held)
		return false;
	collector->batch->count++;
	timer->tid = slot->tts_tid;
	timer->key = copy_name(slot, timer_col_key);
	timer->partition = copy_name(slot, timer_col_partition);
	timer->deliver_at = DatumGetTimestampTz(slot_getattr(slot, timer_col_deliver_at + 1, &isnull));
	timer->mark = *mark;
	(void) slot_getattr(slot, timer_col_retry_at + 1, &isnull);
	timer->rank = held == Hold::trying ? DueRank::trying : isnull ? DueRank::fresh : DueRank::put_off;
	timer->priority = DatumGetInt16(slot_getattr(slot, timer_col_priority + 1, &isnull));
	if (isnull)
		timer->priority = 0;
	/* one that is larger than the whole bound goes all the same, alone */
	collector->bytes -= Min(size, collector->bytes);
	return true;
}

int
compare_names(Name left, Name right)
{
	const int order = memcmp(left.data, right.data, (Size) Min(left.size, right.size));

	return order != 0 ? order : left.size - right.size;
}

int
compare_destinations(const void *a, const void *b)
{
	const DueTimer *left = (const DueTimer *) a;
	const DueTimer *right = (const DueTimer *) b;
	int order = memcmp(&left->tenant, &right->tenant, UUID_LEN);

	if (order == 0)
		order = compare_names(left->queue, right->queue);
	if (order == 0)
		order = compare_names(left->partition, right->partition);
	if (order == 0)
		order = is_below(&left->mark, &right->mark) ? -1 : 1;
	return order;
}

int
compare_due(const void *a, const void *b)
{
	const int order = (int) ((const DueTimer *) a)->rank - (int) ((const DueTimer *) b)->rank;

	return order != 0 ? order : compare_destinations(a, b);
}

/* By destination; a destination of which one was put off comes with that one, behind the others. */
void
sort_batch(DueBatch *batch)
{
	DueTimer *timers = batch->timers;
	bool any = false;
	int end;

	for (int i = 0; i < batch->count; i++)
		any |= timers[i].rank == DueRank::put_off;
	qsort(timers, (size_t) batch->count, sizeof(DueTimer), any ? compare_destinations : compare_due);
	if (!any)
		return;
	for (int i = 0; i < batch->count; i = end)
	{
		DueRank rank = DueRank::fresh;

		for (end = i; end < batch->count && same_destination(&timers[i], &timers[end]); end++)
			rank = Max(rank, timers[end].rank);
		for (int k = i; k < end; k++)
			timers[k].rank = rank;
	}
	qsort(timers, (size_t) batch->count, sizeof(DueTimer), compare_due);
}

/* Behind all of the instant before. */
TimerMark
below(TimestampTz at)
{
	TimerMark mark = {at - 1, {}};

	memset(&mark.id, 0xff, UUID_LEN);
	return mark;
}

/*
 * The oldest of all, but for queues that are held. How far nothing is left: behind the last one if that was all, else below the first one that
 * is there: what was deleted before it is passed by from now on.
 */
TimerMark
collect_oldest(Collector *collector, TimerTable *timers, Snapshot snapshot)
{
	TimerMark low = known.low;
	bool any = false;
	int passed = 0;
	MarkedScan marked = {};

	index_scan_open(&marked.scan, timers->table, timers->by_time, snapshot);
	marked_scan_start(&marked, &known.low);
	while (marked_scan_next(&marked))
	{
		const TimerMark mark = mark_of(marked.scan.slot);

		if (mark.at > collector->now)
		{
			collector->batch->next = mark.at;
			break;
		}
		/* where a queue that is held has thousands due, it is passed by as a whole */
		if (is_full(collector) || passed == collector->rows)
		{
			collector->batch->more = true;
			low = known.low;
			break;
		}
		if (!any)
		{
			const TimerMark before = below(mark.at);

			if (is_below(&known.low, &before))
				known.low = before;
			any = true;
		}
		if (!add(collector, marked.scan.slot, &mark))
			passed++;
		low = mark;
	}
	index_scan_close(&marked.scan);
	return low;
}

/* ---- by turns ---- */

/* Advance to the next tenant that has an index entry. False at the end of a round. */
bool
next_tenant(IndexScan *scan)
{
	index_scan_set_keys(scan, {});
	if (known.in_round)
		index_scan_set_keys(scan, {{key_above, &known.tenant}});
	index_scan_start(scan);
	known.in_round = index_scan_next_entry(scan, ForwardScanDirection);
	if (known.in_round)
		known.tenant = *DatumGetUUIDP(index_scan_entry(scan, 1));
	return known.in_round;
}

/*
 * The tenant's next queue that has an entry, dead or alive: read from the index alone, since a queue that was drained under a held
 * snapshot may begin with a hundred thousand dead ones.
 */
bool
next_queue(IndexScan *scan, const QueueKey *behind, QueueKey *found)
{
	const text *name = cstring_to_text(behind->name);

	/* SQL may have written a name that is too long: its timers come when nobody else's are due */
	do
	{
		index_scan_start(scan, {&behind->tenant, {key_above, name}});
		if (!index_scan_next_entry(scan, ForwardScanDirection))
			return false;
		name = DatumGetTextPCopy(index_scan_entry(scan, 2));
	} while (VARSIZE_ANY_EXHDR(name) > max_name_bytes);
	*found = queue_key(&behind->tenant, {VARDATA_ANY(name), (int) VARSIZE_ANY_EXHDR(name)});
	return true;
}

QueueMark *
mark_of_queue(const QueueKey *key)
{
	bool found;
	QueueMark *entry = (QueueMark *) hash_search(known.queues, key, HASH_ENTER, &found);

	if (!found)
		entry->mark = bottom;
	return entry;
}

/* Up to quota of a queue's due timers; returns how many. */
int
collect_of_queue(Collector *collector, TimerTable *timers, Snapshot snapshot, const QueueKey *key, int quota)
{
	QueueMark *entry = mark_of_queue(key);
	MarkedScan marked = {};
	int count = 0;

	index_scan_open(&marked.scan, timers->table, timers->by_queue, snapshot);
	index_scan_set_keys(&marked.scan, {&key->tenant, name_from_cstring(key->name)});
	marked_scan_start(&marked, &entry->mark);
	while (count < quota && !is_full(collector) && marked_scan_next(&marked))
	{
		const TimerMark mark = mark_of(marked.scan.slot);

		if (mark.at > collector->now)
		{
			known.next = Min(known.next, mark.at);
			break;
		}
		/* a queue that is held is passed by as long as that lasts, its mark stays */
		if (!add(collector, marked.scan.slot, &mark))
			break;
		count++;
		entry->mark = mark;
		known.furthest = Max(known.furthest, mark.at);
	}
	index_scan_close(&marked.scan);
	return count;
}

void
remove_all(HTAB *table)
{
	HASH_SEQ_STATUS scan;
	const void *entry;

	hash_seq_init(&scan, table);
	while ((entry = hash_seq_search(&scan)) != nullptr)
		(void) hash_search(table, entry, HASH_REMOVE, nullptr);
}

/* The marks of queues rest on the same news as the one of all. */
void
forget_queues()
{
	remove_all(known.queues);
	known.furthest = DT_NOBEGIN;
}

/*
 * The current tenant's queues that have something due, from where its last turn ended, and the oldest of each. True when all of its queues
 * have been looked at, be it in several turns.
 */
bool
collect_first(Collector *collector, TimerTable *timers, IndexScan *scan, QueueKey *queues, int *count)
{
	bool exists;
	Turn *turn = (Turn *) hash_search(known.turns, &known.tenant, HASH_ENTER, &exists);
	QueueKey first = {};

	if (!exists)
		*turn = {{known.tenant, {}}, 0};
	while (collector->looks > 0 && !is_full(collector))
	{
		QueueKey found;

		CHECK_FOR_INTERRUPTS();
		if (!next_queue(scan, &turn->behind, &found))
		{
			turn->behind.name[0] = '\0';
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
		turn->behind = found;
		if (collect_of_queue(collector, timers, scan->snapshot, &found, 1) > 0)
		{
			queues[(*count)++] = found;
			turn->wraps = 0;
		}
	}
	return turn->wraps == 2;
}

/* The current tenant's turn, of which its queues get equal parts. True when it has nothing due. queues: room for most_looks. */
bool
collect_of_tenant(Collector *collector, TimerTable *timers, IndexScan *scan, QueueKey *queues)
{
	int count = 0;

	if (collect_first(collector, timers, scan, queues, &count) && count == 0)
		return true;
	/* what some leave the others take */
	while (count > 0 && !is_full(collector))
	{
		const int quota = Max((collector->rows - collector->batch->count) / count, 1);
		int left = 0;

		for (int i = 0; i < count && !is_full(collector); i++)
			if (collect_of_queue(collector, timers, scan->snapshot, &queues[i], quota) == quota)
				queues[left++] = queues[i];
		count = left;
	}
	return false;
}

/* Tenants take turns of equal size, however many queues they have. True after a round in which none had anything due. */
bool
collect_by_turns(Collector *collector, TimerTable *timers, Snapshot snapshot)
{
	QueueKey *queues = (QueueKey *) palloc(sizeof(QueueKey) * (Size) most_looks);
	const int rows = collector->rows;
	bool done = false;
	IndexScan scan;

	if (hash_get_num_entries(known.queues) + most_looks > most_marks)
		forget_queues();
	index_scan_open(&scan, timers->table, timers->by_queue, snapshot);
	scan.entries = true;
	while (!done && collector->looks > 0 && !is_full(collector))
	{
		if (next_tenant(&scan))
		{
			const int share = Max(rows / Max(known.busy_before, known.busy + 1), 1);

			collector->rows = Min(collector->batch->count + share, rows);
			known.busy += !collect_of_tenant(collector, timers, &scan, queues);
			collector->rows = rows;
		}
		else
		{
			done = known.busy == 0;
			known.busy_before = known.busy;
			known.busy = 0;
		}
	}
	index_scan_close(&scan);
	pfree(queues);
	return done;
}

HTAB *
make_table(const char *name, Size key_size, Size entry_size)
{
	HASHCTL control = {};

	control.keysize = key_size;
	control.entrysize = entry_size;
	return hash_create(name, 64, &control, HASH_ELEM | HASH_BLOBS);
}

void
begin_anew(Oid table)
{
	hash_destroy(known.queues);
	hash_destroy(known.turns);
	if (known.table != table)
		holds_forget();
	known = {};
	known.queues = make_table("queen timer queues", sizeof(QueueKey), sizeof(QueueMark));
	known.turns = make_table("queen timer turns", sizeof(pg_uuid_t), sizeof(Turn));
	known.low = bottom;
	known.furthest = DT_NOBEGIN;
	known.table = table;
}

} // namespace

extern "C"
{
/* Never raises. */
static void
due_ended(bool committed)
{
	known.in_doubt |= known.taking && !committed;
	known.taking = false;
}
}

bool
same_queue(const DueTimer *left, const DueTimer *right)
{
	return memcmp(&left->tenant, &right->tenant, UUID_LEN) == 0 && compare_names(left->queue, right->queue) == 0;
}

bool
same_destination(const DueTimer *left, const DueTimer *right)
{
	return same_queue(left, right) && compare_names(left->partition, right->partition) == 0;
}

const TransactionParticipant due_participant = {nullptr, nullptr, due_ended, nullptr, nullptr, nullptr};

void
due_lower(TimestampTz at)
{
	if (known.table == InvalidOid)
		return;
	/* its tenant may have had its turn in the last round already */
	known.next = Min(known.next, at);
	/* marks of queues are ahead of the one of all while more is due than a batch takes */
	if (at <= known.furthest)
		forget_queues();
	if (at > known.low.at)
		return;
	known.low = below(at);
}

void
due_from_bottom()
{
	holds_forget();
	known.bottom_at = 0;
}

void
due_collect(TimerTable *timers, Snapshot snapshot, TimestampTz now, int rows, Size bytes, DueBatch *batch)
{
	Collector collector = {batch, now, Min(rows, most_due_rows), bytes, most_looks};
	const core::Micros began = hotlist_now();
	bool turns;

	if (known.table != RelationGetRelid(timers->table) || known.in_doubt)
		begin_anew(RelationGetRelid(timers->table));
	holds_begin(began, due_lower);
	known.taking = true;
	*batch = {};
	batch->next = DT_NOEND;
	batch->timers = (DueTimer *) palloc(sizeof(DueTimer) * (Size) collector.rows);
	batch->complete = began >= known.bottom_at;
	if (batch->complete)
	{
		known.low = bottom;
		forget_queues();
	}
	turns = known.backlog && known.was_full;
	if (!turns)
	{
		const TimerMark low = collect_oldest(&collector, timers, snapshot);

		if (!batch->more)
			known.low = low;
		else if (!known.backlog)
		{
			known.next = DT_NOEND;
			known.in_round = false;
			remove_all(known.turns);
			turns = true;
		}
		else
			/* turns pass many queues that have nothing: meanwhile the oldest go */
			turns = batch->count == 0;
		known.backlog = batch->more;
		known.was_full = true;
	}
	if (turns)
	{
		batch->count = 0;
		collector.bytes = bytes;
		batch->more = !collect_by_turns(&collector, timers, snapshot);
		batch->next = known.next;
		batch->complete = false;
		known.backlog = batch->more;
		known.was_full = is_full(&collector);
	}
	batch->complete &= !known.backlog;
	if (began >= known.bottom_at)
	{
		const core::Micros ended = hotlist_now();

		known.bottom_at = ended + Max(bottom_interval, (ended - began) * bottom_share);
	}
	sort_batch(batch);
}

} // namespace queen
