/*
 * event_counts.h: what has happened to the messages of each queue and group since the server started. In shared memory
 * (core/event_counts), so it needs preload. src/monitor/README.md says what is counted.
 *
 * Events are noted as they happen and counted at commit; a rollback, even to a savepoint, discards them. Noting raises
 * for memory only. install_id is own_install_id().
 */
#ifndef QUEEN_QUEUE_EVENT_COUNTS_H
#define QUEEN_QUEUE_EVENT_COUNTS_H

#include "core/event_counts.h"
#include "server/function_ref.h"
#include "server/memory/shared_memory.h"
#include "server/pg.h"
#include "server/transactions/xact.h"

namespace queen
{

using core::Event;
using core::EventScope;

extern const TransactionParticipant event_counts_participant;

extern const SharedPart event_counts_shared_part;

/* Note an event of a log queue, of a group (which counts for its queue too), or of one priority of a work queue. */
void event_note_log(Oid install_id, int64 queue_id, Event event, uint64 amount);
void event_note_group(Oid install_id, int64 queue_id, int64 group_id, Event event, uint64 amount);
void event_note_work(Oid install_id, int64 queue_id, int16 priority, Event event, uint64 amount);

/* Add to a work queue's Event::failed at once, even in an abort. Never raises. */
void event_count_failures(Oid install_id, int64 queue_id, int16 priority, uint64 amount, TimestampTz now);

/* How many rejections this process has noted, committed or not, also without preloading. */
int64 events_rejected_here();

/* Remove the counts of a queue (not of its groups), or of a group, when this transaction commits. */
void event_note_queue_gone(Oid install_id, int64 queue_id);
void event_note_group_gone(Oid install_id, int64 queue_id, int64 group_id);

/* The group has a new id, and keeps its counts. */
void event_note_group_renewed(Oid install_id, int64 queue_id, int64 group_id, int64 new_id);

/* Zero the counts of a queue and its groups (0: all queues) at once. False without shared memory. Never raises. */
bool event_counts_reset(Oid install_id, int64 queue_id, TimestampTz now);

/* Call visit for all counts of this database's tables. It runs under a lock, and may raise for memory only. */
void event_counts_each(Oid install_id, FunctionRef<void(const core::EventCounts &counts)> visit);

/* Returns false if the object has no counts. Never raises. */
bool event_counts_find(const core::EventObject &object, core::EventCounts *found);

/* Take the unsampled part of counts that were read. Never raises. */
void event_counts_mark_sampled(const core::EventCounts &counts);

struct EventCountsState
{
	int64 slots;
	int64 used;
	int64 evicted;			  /* objects that lost their slot to another */
	TimestampTz last_evicted; /* 0: never */
	int64 lost;				  /* at most so many notes were dropped by transactions with too many objects */
	TimestampTz since;		  /* when the memory was created */
};

/* All zero without shared memory. Never raises. */
EventCountsState event_counts_state();

} // namespace queen

#endif
