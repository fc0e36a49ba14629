/*
 * gates.h: lists of waiting processes in shared memory, so that new work wakes only as many as it needs. README.md
 * describes the protocol.
 *
 * Unless queen is preloaded there are no gates: entering does nothing, and every sleep runs to its timeout. gates_sleep
 * raises when the session is cancelled or its client disconnects. Nothing else raises, allocates, or waits for more
 * than a briefly held LWLock, so waking is safe at the end of a transaction.
 */
#ifndef QUEEN_WAKEUP_GATES_H
#define QUEEN_WAKEUP_GATES_H

#include "core/hotlist/hotlist.h"
#include "server/pg.h"
#include "server/transactions/xact.h"

namespace queen
{

/* Called once by _PG_init, with the hot-list that will be attached, and the number of rings that fit it. */
void gates_init(const core::hotlist::Hotlist *hotlist, uint32 rings);

bool gates_exist();

/* Passes a waiter's wakes on when its transaction or savepoint aborts. */
extern const TransactionParticipant waiting_participant;

/* ---- what is waited for ---- */

/* The kinds of key in a bucket. */
enum class News : uint32
{
	partition,	   /* a partition may have work */
	queue,		   /* any partition of a queue may; for waiters without a ring */
	new_partition, /* partitions of a log were created */
	permit,		   /* a limit of a consumer group may allow a delivery */
	queue_event,   /* a queue's row or groups changed */
	new_queue,	   /* a queue of that name was created */
	notify,		   /* a work queue was given the option notify */
	job_end,	   /* a job has ended; id 0: any may have */
	result,		   /* a result has changed; id 0: any may have */
};

/* Returns a key in this database, which is odd. */
uint64 gate_key(News news, Oid install_id, int64 id, int64 partition_id = 0);
uint64 gate_key_of_name(Oid install_id, const pg_uuid_t *tenant, const char *name, int size);

/* Work is awaited at a ring or, if ring.id is 0, under a key. A key of 0 means none. */
struct WaitFor
{
	core::hotlist::RingRef ring;
	uint64 work;
	uint64 event;
};

/* ---- waiting ---- */

/* Replace what this process waits for. Returns true if that changed; anything read before may then be stale. */
bool gates_enter(const WaitFor *what);

/* Has this process been woken for work, or for an event? */
bool gates_told_work();
bool gates_told_event();

/* Rejoin the lists after a wake. The process holds its wakes until gates_answer or gates_leave. */
void gates_again();

/* Answer the held wakes: the look that they caused found nothing. */
void gates_answer();

/* Why a process stops waiting. */
enum class Leave
{
	served,	 /* it found work, which uses up one wake */
	nothing, /* its last look found none */
	broken,	 /* it will not look again, so its wakes go to others */
};
void gates_leave(Leave why);

/*
 * Sleep until the time until, or until woken but at least until rest; both are times of monotonic_now(). Returns true if
 * woken. The client is still connected on return.
 */
bool gates_sleep(core::hotlist::Micros until, core::hotlist::Micros rest);

/* ---- waking, which also posts on the board (board.h); returns at once if no process waits ---- */

/* Does any process wait for work in a bucket, or read the board? Issues a full fence first. */
bool gates_bucket_waiters();

/* Wake the waiters for a key: as many as there are candidates, or all. */
void gates_tell(uint64 work, uint32 ready);
void gates_tell_all(uint64 work);
void gates_tell_event(uint64 event);

/* Wake every waiter in every bucket, of all databases. */
void gates_tell_everybody();

/* The core's listener: candidates of a ring became ready. */
void gates_ring_ready(void *arg, uint32 ring_index, uint32 ready) noexcept;

/* Call after parking a candidate: while a process waits at a ring, the pulse must not sleep past its deadline. */
void gates_parked();

/* ---- the pulse ---- */

/* Make this process the pulse of its database, until another takes over or it stops. */
void gates_attend();
void gates_stop_attending();

/* The next deadline of a parked candidate, unless a pulse watches it. */
core::hotlist::Micros gates_unattended_deadline();

/* Does the database have a pulse? */
bool gates_attended();

/* Wake due waiters and make due candidates ready. Call whenever the latch was set. Returns when to call again. */
core::hotlist::Micros gates_tick();

/* ---- statistics ---- */

struct GateStatistics
{
	uint32 waiting;
	uint64 wakes; /* sent */
};
void gate_statistics(uint32 ring_index, GateStatistics *statistics);

} // namespace queen

#endif
