/*
 * side_counts.cpp: how many dead letters and timers each queue has. See collector_parts.h.
 *
 * Raises. Locks: AccessShareLock on tables. Runs in the keeper and in backends, also on a standby.
 */
#include "monitor/collector_parts.h"

#include "message/dead_letters.h"
#include "monitor/problem.h"
#include "server/processes/agenda.h"
#include "server/tables/damage.h"
#include "server/tables/relations.h"
#include "timer_store/timer_rows.h"

namespace queen
{

namespace
{

/* Of each table, in one step. */
constexpr BlockNumber max_blocks = 4096;
constexpr int64 max_rows = 20000;

/* A queue's id, or else its name: a timer's queue need not exist. */
struct SideCountsKey
{
	int64 queue_id;
	pg_uuid_t tenant;
	uint64 name_hash[2];
};

struct SideCounts
{
	SideCountsKey key;
	int64 count[priority_count];
	Tally new_dead;
	Tally all_dead;
	Tally late_timers;
	Tally failing_timers;
	CauseSet timer_errors;
};

/* A table that is counted over and over. */
struct Counter
{
	int64 QueueGauges::*gauge;
	Table table;
	int tenant_column;
	int queue_column;
	int queue_id_column; /* -1: none */
	int priority_column;
	LocalHash<SideCounts, SideCountsKey> counted; /* by the last complete pass */
	LocalHash<SideCounts, SideCountsKey> counting;
	BlockNumber next;
	TimestampTz counted_from; /* when these two passes began */
	TimestampTz counting_from;
};

constinit Counter counters[] = {
	{&QueueGauges::dead, Table::dead_letters, dead_col_tenant, dead_col_queue, dead_col_queue_id, dead_col_priority},
	{&QueueGauges::timers, Table::log_timers, timer_col_tenant, timer_col_queue, -1, timer_col_priority},
};

SideCountsKey
key_of_name(const pg_uuid_t *tenant, Name name)
{
	const auto *bytes = (const unsigned char *) name.data;

	return {dead_of_no_queue,
			*tenant,
			{hash_bytes_extended(bytes, name.size, 0), hash_bytes_extended(bytes, name.size, 1)}};
}

void
tally_row(const Counter *counter, TupleTableSlot *slot, SideCounts *counts)
{
	const bool is_dead = counter->table == Table::dead_letters;
	const TimestampTz at = is_dead ? slot_int8(slot, dead_col_dead_at) : slot_int8(slot, timer_col_deliver_at);

	if (is_dead)
	{
		counts->all_dead.add({1, at, at});
		if (at > counter->counting_from - news_period)
			counts->new_dead.add({1, at, at});
	}
	else if (DatumGetInt32(slot_datum(slot, timer_col_attempts)) > 0)
	{
		counts->failing_timers.add({1, at, at});
		if (counts->failing_timers.count <= max_errors_read)
			counts->timer_errors.add(hash_of_error(slot, timer_col_last_error));
	}
	/* it may have been scheduled for the past */
	else if (const TimestampTz due = Max(at, slot_int8(slot, timer_col_updated_at));
			 Max(due, slot_int8(slot, timer_col_visible_at)) < counter->counting_from - late_after)
		counts->late_timers.add({1, due, due});
	else
		agenda_foresee(Chore::statistics,
					   Min(Max(due, slot_int8(slot, timer_col_visible_at)), END_TIMESTAMP) + late_after);
}

void
count_row(Counter *counter, TupleTableSlot *slot)
{
	SideCountsKey key = {counter->queue_id_column < 0 ? dead_of_no_queue : slot_int8(slot, counter->queue_id_column)};
	bool isnull;
	int16 priority = DatumGetInt16(slot_getattr(slot, counter->priority_column + 1, &isnull));

	if (key.queue_id == dead_of_no_queue)
	{
		const text *name = DatumGetTextPP(slot_datum(slot, counter->queue_column));

		key = key_of_name(DatumGetUUIDP(slot_datum(slot, counter->tenant_column)),
						  {VARDATA_ANY(name), (int) VARSIZE_ANY_EXHDR(name)});
	}
	if (isnull || priority < priority_low || priority > priority_high)
		priority = priority_medium;

	SideCounts *counts = counter->counting.enter(key);

	counts->count[priority - priority_low]++;
	tally_row(counter, slot, counts);
}

/* Count the blocks from counter->next to before `stop`, or about `limit` rows of them. */
void
count_blocks(Counter *counter, Relation table, Snapshot snapshot, BlockNumber stop, int64 limit)
{
	BlockNumber previous = counter->next;
	int64 rows = 0;

	/* so that a damaged page is passed over */
	counter->next++;
	blocks_each(table, snapshot, previous, stop - 1, [&](TupleTableSlot *slot) {
		const BlockNumber block = ItemPointerGetBlockNumber(&slot->tts_tid);

		/* stop between two blocks, so that nothing is counted twice */
		if (rows++ >= limit && block != previous)
		{
			stop = block;
			return false;
		}
		previous = block;
		counter->next = block + 1;
		count_row(counter, slot);
		return true;
	});
	counter->next = stop;
}

void
advance(Counter *counter, Snapshot snapshot, bool whole)
{
	Relation table = open_table(counter->table, AccessShareLock);
	const BlockNumber end = RelationGetNumberOfBlocks(table);

	if (counter->counting.table == nullptr)
	{
		counter->counting.create("queen side counts", TopMemoryContext);
		counter->next = 0;
		counter->counting_from = GetCurrentTimestamp();
	}

	const BlockNumber stop = whole ? end : Min(end, counter->next + max_blocks);

	while (counter->next < stop &&
		   !unless_damaged([&] { count_blocks(counter, table, snapshot, stop, whole ? PG_INT64_MAX : max_rows); }))
		CHECK_FOR_INTERRUPTS();
	if (counter->next >= end)
	{
		counter->counted.destroy();
		counter->counted = counter->counting;
		counter->counting = {};
		counter->counted_from = counter->counting_from;
	}
	table_close(table, NoLock);
}

void
add_side_count(QueueState *queue, const SideCountsKey &key)
{
	for (const Counter &counter : counters)
		if (const SideCounts *counts = counter.counted.find(key))
		{
			for (int i = 0; i < priority_count; i++)
				queue->gauges[queue->kind == QueueKind::work ? i : 0].*counter.gauge += counts->count[i];
			queue->new_dead.add(counts->new_dead);
			queue->timer_errors.add(counts->timer_errors);
			queue->all_dead.add(counts->all_dead);
			queue->late_timers.add(counts->late_timers);
			queue->failing_timers.add(counts->failing_timers);
		}
}

} // namespace

bool
side_counts_step()
{
	bool more = false;

	for (Counter &counter : counters)
		if (counter.counted.table == nullptr)
		{
			Snapshot snapshot = register_latest_snapshot();

			advance(&counter, snapshot, false);
			UnregisterSnapshot(snapshot);
			more |= counter.counted.table == nullptr;
		}
	return more;
}

bool
side_counts_collect(Collection *collection, Snapshot snapshot, bool whole)
{
	for (Counter &counter : counters)
		advance(&counter, snapshot, whole);
	collection->dead_counted_at = counters[0].counted_from;
	for (QueueState &queue : collection->queues)
	{
		add_side_count(&queue, {queue.queue_id});
		/* timers, and the dead letters of timers that found no queue, belong to the queue that has the name now */
		add_side_count(&queue, key_of_name(&queue.tenant, name_from_cstring(queue.name)));
	}
	return std::ranges::all_of(counters,
							   [&](const Counter &counter) { return counter.counted_from >= collection->now; });
}

void
side_counts_forget()
{
	for (Counter &counter : counters)
	{
		counter.counted.destroy();
		counter.counting.destroy();
	}
}

} // namespace queen
