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
	int64 handler;
	uint64 key; /* in the tags of its deliveries */
	int pid;	/* 0: it has not started yet */
	int procno;
	core::Micros since; /* of its launch, its start, or its order */
	volatile HandlerOrder order;
	volatile bool is_resting;
	volatile bool has_cancelled_job;
	volatile bool is_stuck;				/* it has been cancelled, and goes on */
	volatile uint32 batches;			/* that it has taken */
	volatile TimestampTz running_since; /* of its batch; 0: it has none */
};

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
void handler_request_post(int64 handler, Oid role);
void handler_request_withdraw(Agenda *agenda);
HandlerRequest handler_request_of(const Agenda *agenda);

/* Make the database's attendant look at its handlers again. */
void handler_tell_attendant(Agenda *agenda);

/* ---- the launcher, and sessions that need a database empty ---- */

/* Turn the request into a slot, and return its key; 0 if there is no request. */
uint64 handler_slot_reserve(Agenda *agenda);

/* Free the slot unless its process has started. */
void handler_slot_abandon(uint64 key, const char *trouble = nullptr);

void handler_slot_end_turn(uint64 key);

/* Returns how many remain. */
int handler_slots_break_off(Oid database);

/* ---- the process ---- */

/* Returns false if the launch was abandoned. Call it before connecting, as registry_claim. Any exit frees the slot. */
bool handler_slot_claim(uint64 key);

/* Its handler cannot take messages for this reason, and gets no process for a while. Null ends that. */
void handler_note_trouble(const char *message);

/* ---- other processes ---- */

inline constexpr core::Micros handler_retry_interval = 3 * USECS_PER_SEC;

/* The last such reason of one of this database's handlers, if it is at most so old; or null. */
const char *handler_trouble(int64 handler, core::Micros max_age);

/* When this transaction commits, tell the process with this key, if there is one, that a job of its batch is cancelled. */
void handler_note_cancellation(uint64 key);

} // namespace queen

#endif
