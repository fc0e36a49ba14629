/*
 * counts.cpp: the outcomes of timers, queen_internal.stat_timers() and queen.reset_timer_stats(). See counts.h.
 *
 * Raises, but never at the end of a transaction. Locks: one LWLock, for one step per timer of a batch. Laid out in the
 * postmaster; written by the pulse and by queen.fire_timers(), read by backends.
 */
#include "timers/counts.h"

#include "core/timer_counts.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/memory/containers.h"
#include "server/memory/kept_array.h"
#include "server/sizes.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

/* The slots follow it. */
struct TimerCountsShared
{
	LWLockPadded lock;
	std::uint64_t clock;
	std::uint64_t evicted;
};

constinit TimerCountsShared *shared = nullptr;

/* The outcome of some timers of one queue. */
struct TimerEndNote
{
	SubTransactionId sub;
	core::TimerQueue queue;
	TimerEnd end;
	int count;
	TimestampTz *due; /* in the transaction's memory */
};

constinit KeptArray<TimerEndNote, 8> notes = {};

/* Of about 900 bytes each. */
Size
slot_count()
{
	return (Size) size_for_server(256, 1024) * core::timer_ways;
}

Size
measure()
{
	return sizeof(TimerCountsShared) + sizeof(core::TimerCounts) * slot_count();
}

core::TimerCountsTable
table()
{
	return {{(core::TimerCounts *) (shared + 1), slot_count()}, &shared->clock, &shared->evicted};
}

void
lay_out(void *memory)
{
	memset(memory, 0, measure());
	LWLockInitialize(&((TimerCountsShared *) memory)->lock.lock, LWLockNewTrancheId("queen_timer_counts"));
}

void
forget_database(Oid database)
{
	LWLockAcquire(&shared->lock.lock, LW_EXCLUSIVE);
	core::timer_counts_forget(table(), database);
	LWLockRelease(&shared->lock.lock);
}

void
write(const TimerEndNote *note, TimestampTz now)
{
	core::TimerCounts *counts = core::timer_counts_of(table(), note->queue);

	if (counts->since == 0)
		counts->since = now;
	switch (note->end)
	{
		case TimerEnd::fired:
			counts->fired += (uint64) note->count;
			for (int i = 0; i < note->count; i++)
			{
				const uint64 late = (uint64) Max(now - note->due[i], (int64) 0);

				core::time_histogram_add(&counts->lateness, late);
				counts->longest = Max(counts->longest, late);
			}
			break;
		case TimerEnd::failed:
			counts->failed += (uint64) note->count;
			break;
		case TimerEnd::dead:
			counts->dead += (uint64) note->count;
			break;
		case TimerEnd::dropped:
			counts->dropped += (uint64) note->count;
			break;
	}
}

void
ended(bool committed)
{
	if (committed && notes.count > 0)
	{
		const TimestampTz now = GetCurrentTimestamp();

		LWLockAcquire(&shared->lock.lock, LW_EXCLUSIVE);
		for (uint32 i = notes.count; i > 0; i--)
			write(&notes.items[i - 1], now);
		LWLockRelease(&shared->lock.lock);
	}
	kept_array_clear(&notes);
}

/* In milliseconds; null if no timer has fired. Capped, because a bucket's end may exceed the longest time. */
Cell
lateness(const core::TimerCounts &counts, uint64 microseconds)
{
	return null_if(counts.fired == 0, (double) Min(microseconds, counts.longest) / 1000.0);
}

} // namespace

const TransactionParticipant timer_counts_participant = {
	.ended = ended, .sub_committed = kept_array_sub_committed<notes>, .sub_aborted = kept_array_sub_aborted<notes>};

constinit const SharedPart timer_counts_shared_part = {"queen timer counts", 0,		 lay_out, attach_to<shared>,
													   forget_database,		 measure};

void
timer_counts_note(const DueTimer *timers, int count, TimerEnd end)
{
	int last;

	if (shared == nullptr)
		return;
	for (int first = 0; first < count; first = last)
	{
		TimerEndNote *note;

		last = first + 1;
		while (last < count && same_queue(&timers[first], &timers[last]))
			last++;
		if (timers[first].queue.size > (int) core::max_queue_name)
			continue;
		kept_array_reserve(&notes, 1);
		note = &notes.items[notes.count];
		note->due =
			(TimestampTz *) MemoryContextAlloc(TopTransactionContext, sizeof(TimestampTz) * (Size) (last - first));
		note->queue = {MyDatabaseId, own_install_id()};
		note->queue.tenant = uuid_from_datum(UUIDPGetDatum(&timers[first].tenant));
		note->queue.size = (uint8) timers[first].queue.size;
		memcpy(note->queue.name, timers[first].queue.data, (Size) timers[first].queue.size);
		note->sub = GetCurrentSubTransactionId();
		note->end = end;
		note->count = last - first;
		for (int i = first; i < last; i++)
			note->due[i - first] = timers[i].deliver_at;
		notes.count++;
	}
}

/* queen_internal.stat_timers() returns setof record */
SQL_FUNCTION(queen_stat_timers)
{
	LocalArray<core::TimerCounts> copy = {};
	int64 evicted;
	Oid install_id;

	InitMaterializedSRF(fcinfo, 0);
	if (shared == nullptr)
		return (Datum) 0;
	install_id = own_install_id();
	/* commits wait for this lock, so do not allocate under it */
	copy.reserve((int) slot_count());
	LWLockAcquire(&shared->lock.lock, LW_SHARED);
	for (const core::TimerCounts &counts : table().slots)
		if (counts.queue.database == MyDatabaseId && counts.queue.install_id == install_id)
			copy.append(counts);
	evicted = (int64) shared->evicted;
	LWLockRelease(&shared->lock.lock);
	for (const core::TimerCounts &counts : copy)
		put_row(fcinfo,
				{datum_cell(uuid_to_datum(counts.queue.tenant)), Name{counts.queue.name, counts.queue.size},
				 count_cell(counts.fired), count_cell(counts.failed), count_cell(counts.dead),
				 count_cell(counts.dropped), lateness(counts, core::time_histogram_quantile(counts.lateness, 0.5)),
				 lateness(counts, core::time_histogram_quantile(counts.lateness, 0.99)),
				 lateness(counts, counts.longest), counts.since, evicted});
	pfree(copy.items);
	return (Datum) 0;
}

/* queen.reset_timer_stats() returns void */
SQL_FUNCTION(queen_reset_timer_stats)
{
	if (shared != nullptr)
		forget_database(MyDatabaseId);
	PG_RETURN_VOID();
}

} // namespace queen
