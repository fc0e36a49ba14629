/*
 * due.h: which timers are due, and in which order they are taken.
 */
#ifndef QUEEN_TIMERS_DUE_H
#define QUEEN_TIMERS_DUE_H

#include "server/pg.h"
#include "server/transactions/xact.h"
#include "timer_store/timer_rows.h"

namespace queen
{

/* A position in the order of (visible_at, message_id). */
struct TimerMark
{
	TimestampTz at;
	pg_uuid_t id;
};

/* The order in which a batch is fired. */
enum class DueRank
{
	fresh,
	postponed, /* it failed before, or another one for its destination did */
	trying,	   /* its queue was held: locked_queues.h */
};

/* A timer that is due. Everything it points to is in the memory context in which it was collected. */
struct DueTimer
{
	ItemPointerData tid;
	pg_uuid_t tenant;
	Name queue;
	Name key;
	Name partition;
	TimestampTz deliver_at;
	TimerMark mark;
	DueRank rank;
	int16 priority; /* 0: none was given */
};

/* A key as users know it. */
inline const char *
shown_key(const DueTimer *timer)
{
	return timer->key.data + is_occurrence(timer->key);
}

/* Adjacent timers of a batch. */
struct TimerSpan
{
	DueTimer *timers;
	int count;

	DueTimer *
	begin() const
	{
		return timers;
	}

	DueTimer *
	end() const
	{
		return timers + count;
	}

	/* Call visit(span) for each run of timers for which same(first, other) holds. */
	template <typename Same, typename Visit>
	void
	each_run(Same same, Visit visit) const
	{
		for (int first = 0, next = 1; first < count; first = next++)
		{
			while (next < count && same(&timers[first], &timers[next]))
				next++;
			visit(TimerSpan{timers + first, next - first});
		}
	}
};

/* Sorted by rank, tenant, queue, partition and mark. */
struct DueBatch : TimerSpan
{
	bool more;		  /* more may be due, apart from held queues */
	TimestampTz next; /* of the first timer that was not due; DT_NOEND if none was seen */
	bool complete;	  /* the scan cannot have missed a timer, so next is reliable */
};

/* Compare tenants, then queue names. */
int due_queue_order(const DueTimer *left, const DueTimer *right);
bool same_queue(const DueTimer *left, const DueTimer *right);
bool same_destination(const DueTimer *left, const DueTimer *right);

/* Discards the marks if a transaction that collected a batch rolls back. */
extern const TransactionParticipant due_participant;

/* A timer may be pending at this time: lower the marks, so that scans find it. */
void due_lower(TimestampTz at);

/* Start the next scan at the bottom. For a process that receives no wakeups. */
void due_from_bottom();

/*
 * Collect the oldest due timers, within limits on rows and bytes. If more are due, tenants and their queues take turns.
 * The snapshot must be registered.
 */
void due_collect(TimerTable *timers, Snapshot snapshot, TimestampTz now, int rows, Size bytes, DueBatch *batch);

} // namespace queen

#endif
