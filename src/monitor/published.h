/*
 * published.h: the last collection of each database, in shared memory.
 *
 * Only collectors write. Without preload the memory is the session's own, and holds the result of its
 * last queen.collect(). install_id is own_install_id(). All functions may have to map memory, and raise if that fails,
 * before they change anything.
 */
#ifndef QUEEN_MONITOR_PUBLISHED_H
#define QUEEN_MONITOR_PUBLISHED_H

#include "hotlist/pool.h"
#include "monitor/collection.h"
#include "server/memory/shared_memory.h"
#include "server/processes/growing_array.h"

namespace queen
{

/*
 * The history of a database's collections. Durations are microseconds, and a time of 0 means never. The wall clock may
 * be set back, so waits, comparisons and ages use monotonic_now().
 */
struct CollectorRecord
{
	int64 attempted; /* last_attempt, or the last renewal, by monotonic_now() */
	int64 collected; /* collected_at by monotonic_now() */
	bool failing;	 /* the last attempt failed */
	int64 attempts;
	int64 failures;
	TimestampTz last_attempt; /* its end */
	TimestampTz collected_at;
	TimestampTz last_failure;
	int64 rest; /* the keeper's minimum pause after the last attempt */
	int64 last_took;
	int64 longest;
	int64 total;
	int64 queues; /* in the published collection */
	int64 left_out_queues;
	int64 left_out_groups;
	int last_sqlstate;
	char last_message[160];
	TimestampTz stats_reset;
};

struct CollectorAttempt
{
	Oid install_id;
	int64 began; /* by monotonic_now() */
	int64 rest;
};

extern const SharedPart published_shared_part;

/*
 * Replace this database's collection, unless that is newer than `collected`. Queues that do not fit are left out, the
 * newest first.
 */
void publish_collection(const CollectorAttempt &attempt, const Collection *collection, int64 collected);

/* The last collection is still true, so it describes the present. This counts as no attempt. */
void published_renew();

/* Record a failure; the last collection stays. */
void published_failure(const CollectorAttempt &attempt, const ErrorData *error);

/* This database's collection where it lies, which spares the copy of thousands of rows. Empty if there is none. */
struct PublishedRows
{
	TimestampTz now;
	int queue_count;
	int group_count;
	int first_queue;
	int first_group;
	const GrowingArray<QueueState> *all_queues;
	const GrowingArray<GroupState> *all_groups;

	const QueueState &
	queue(int index) const
	{
		return (*all_queues)[first_queue + index];
	}

	const GroupState &
	group(int index) const
	{
		return (*all_groups)[first_group + index];
	}

	/* Call visit(queue) in the order of ids. Rows are too far apart for the processor to fetch them ahead by itself. */
	template <typename Visit>
	void
	each_queue(Visit visit) const
	{
		constexpr int ahead = 6;
		constexpr int line = 64;

		for (int i = 0; i < queue_count; i++)
		{
			const char *next = (const char *) &queue(Min(i + ahead, queue_count - 1));

			for (Size at = 0; at < queue_state_head; at += line)
				__builtin_prefetch(next + at);
			visit(queue(i));
		}
	}

	/* The index after the queue's groups; before first_group if they were left out. */
	int
	end_of_groups(const QueueState &of) const
	{
		return Min(of.first_group + of.group_count, group_count);
	}

	/* These return null if there is none. */
	const QueueState *find(int64 queue_id) const;
	const GroupState *find(const QueueState &of, int64 group_id) const;
};

/* An LWLock is held until the close, so do not read tables or catalogs meanwhile. */
PublishedRows published_open(Oid install_id);
void published_close(PublishedRows *rows);

/* A palloc'ed copy of the collection, or with a queue_id of that queue and its groups. */
Collection published_collection(Oid install_id, int64 queue_id = 0);

/* Copy a queue's row. Returns false if the queue was created or purged since. */
bool published_queue(const QueueRow *queue, QueueState *state, TimestampTz *collected_at);

/* Returns false, and zeros, if no collection was attempted. */
bool published_record(Oid install_id, CollectorRecord *record);

/* Does this database have a slot, or can it get one? Only the system's memory limits them. */
bool published_has_slot();

/* Did the system refuse the memory for more rows, when it was last asked? */
bool published_lacks_memory();

/* Reset the counters in this database's record. */
void published_reset_counts();

/* Free the slot of a database that is no longer served. Needs no connection to a database. */
void published_forget(Oid database);

} // namespace queen

#endif
