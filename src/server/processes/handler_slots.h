/*
 * handler_slots.h: the processes that run handlers, and the requests for them, in shared memory.
 *
 * src/handlers/README.md describes the protocol. Without preloading there are none. Only functions that return a copy in
 * local memory raise.
 */
#ifndef QUEEN_SERVER_PROCESSES_HANDLER_SLOTS_H
#define QUEEN_SERVER_PROCESSES_HANDLER_SLOTS_H

#include "server/memory/containers.h"
#include "server/processes/agenda.h"

namespace queen
{

enum class HandlerOrder : int
{
	none,
	leave,	   /* after the present batch */
	break_off, /* at once, and give the batch back */
};

/* The process reads and writes the volatile members without the lock, also in a signal handler. */
struct HandlerSlot
{
	Oid database; /* InvalidOid: free */
	Oid role;
	pg_uuid_t tenant;
	volatile int64 handler; /* that it serves, or served last; 0: none */
	uint64 key;				/* in the tags of its deliveries */
	bool is_spare;			/* it is beyond the handlers' share, and only for short calls */
	int pid;				/* 0: it has not started yet */
	int procno;
	core::Micros since; /* of its launch, its start, or its order */
	volatile HandlerOrder order;
	volatile bool is_resting;
	volatile bool is_engaged; /* it may not be back soon for the other handlers of its role */
	volatile bool is_poked;	  /* it is to look for messages, whose wake another process has used up */
	volatile bool has_cancelled_job;
	volatile bool is_stuck;				/* it has been cancelled, and goes on */
	volatile uint32 batches;			/* that it has taken */
	volatile TimestampTz running_since; /* of its batch; 0: it has none */

	/* Can it serve handlers of this role and tenant, in its database? */
	bool is_for(Oid of_role, const pg_uuid_t &of_tenant) const;

	bool
	is_serving(int64 id) const
	{
		return handler == id && !is_resting;
	}

	/* Has its batch taken that long? */
	bool has_run_for(int64 microseconds) const;
};

/* A process that is busy for longer is engaged. */
inline constexpr int64 handler_short_time = USECS_PER_SEC / 50;

inline constexpr int64 handler_long_call = USECS_PER_SEC;

/* Null unless this process runs a handler in the background. */
inline constinit HandlerSlot *my_handler_slot = nullptr;

/* Called once by _PG_init. */
void handler_slots_init();

/* Copies of the slots of a database, or of all if that is invalid. Also copies this database's request, if asked. */
LocalArray<HandlerSlot> handler_slots_read(Oid database, HandlerRequest *request = nullptr);

/* Is it the key of a handler's process, living or not? */
bool is_handler_key(uint64 key);

/* ---- requests ---- */

/* These two replace and withdraw this database's request. */
void handler_request_post(HandlerRequest request);
void handler_request_withdraw(Agenda *agenda);
HandlerRequest handler_request_of(const Agenda *agenda);

/* Make the database's attendant look at its handlers again. */
void handler_tell_attendant(Agenda *agenda);

/* ---- the launcher, and sessions that need a database empty ---- */

/* Turn the request into a slot, and return its key; 0 if there is no request. */
uint64 handler_slot_reserve(Agenda *agenda, bool is_spare);

/* Free the slot unless its process has started. */
void handler_slot_abandon(uint64 key, const char *trouble = nullptr);

void handler_slot_end_turn(uint64 key);

/* Break off the call of a spare process. Its handler counts as long until it has had another process. */
void handler_slot_displace(uint64 key);

/* Returns how many remain. */
int handler_slots_break_off(Oid database);

/* ---- the process ---- */

/* Returns false if the launch was abandoned. Call it before connecting, as registry_claim. Any exit frees the slot. */
bool handler_slot_claim(uint64 key);

enum class HandlerTakeUp
{
	done,
	is_full, /* it has all its processes */
	has_trouble,
};

/* Make this the handler that the process serves, until it rests or takes up another. */
HandlerTakeUp handler_slot_take_up(int64 handler, int32 workers);

/* Have the processes of this role and tenant leave, including this one. */
void handler_slots_end_like_mine();

/* Have all processes leave if a migration that was prepared has ended. */
void handler_slots_notice_prepared();

/* Leave a hash for this database's later processes, and find out when that was; 0 if it was not, or is forgotten. */
void handler_mark_set(uint64 hash);
core::Micros handler_mark_time(uint64 hash);

/* Its handler cannot take messages for this reason, and gets no process for a while. Null ends that. */
void handler_note_trouble(const char *message);

/* ---- other processes ---- */

inline constexpr core::Micros handler_retry_interval = 3 * USECS_PER_SEC;

/* Is one of this database's handlers in a long call, or was it displaced for one? */
bool handler_is_long(int64 handler);

void handler_slot_poke(uint64 key);

/* The last such reason of one of this database's handlers, if it is at most so old; or null. */
const char *handler_trouble(int64 handler, core::Micros max_age);

/* When this transaction commits, tell the process with this key, if there is one, that a job of its batch is cancelled. */
void handler_note_cancellation(uint64 key);

} // namespace queen

#endif
