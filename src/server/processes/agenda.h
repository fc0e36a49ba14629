/*
 * agenda.h: when each database needs its background workers. src/bgworker/README.md describes the protocol.
 *
 * A database that has nothing due has no process. Its agenda, in shared memory, is how other folders get it one. Without
 * preload there is none. Only agenda_init raises; nothing allocates or locks, so all is safe at the end of a transaction.
 */
#ifndef QUEEN_SERVER_PROCESSES_AGENDA_H
#define QUEEN_SERVER_PROCESSES_AGENDA_H

#include "core/turns.h"
#include "server/memory/shared_memory.h"
#include "server/transactions/xact.h"

namespace queen
{

using core::kinds_of_database;
using core::WorkerKind;

/* A keeper comes at least this often, for whatever has changed the tables unseen. */
inline constexpr int64 longest_sleep = USECS_PER_HOUR;

/* The handler of a database that is next to get a process. */
struct HandlerRequest
{
	int64 handler; /* it stays when the request has been met, so that handlers take turns */
	Oid role;	   /* InvalidOid: there is no request */
	pg_uuid_t tenant;
	bool is_long; /* see handler_is_long */
	core::Micros since;
};

/* Processes are named by their number plus one; 0 is none. A stale number only sets an unrelated latch. */
struct Agenda
{
	std::atomic<Oid> database;	 /* InvalidOid: free */
	std::atomic<Oid> schema;	 /* the extension's; invalid until a worker has found it */
	std::atomic<bool> is_served; /* its workers run, or will start when they are due */
	std::atomic<bool> changed;	 /* the tables were written since the last keeper started */
	std::atomic<bool> notifies;	 /* there is a handler or the option notify, so each change needs the pulse */
	std::atomic<bool> has_handlers;
	std::atomic<bool> is_large; /* it has so many partitions that a new keeper is costly */
	std::atomic<bool> clock_was_set;
	std::atomic<bool> standing_in; /* the keeper is in a task of the pulse */
	std::atomic<int32> keeper;
	std::atomic<int32> attendant; /* does the pulse's tasks: the pulse, or else the keeper */
	std::atomic<TimestampTz> due[kinds_of_database];
	std::atomic<core::Micros> used_at;	  /* the last change, to a second */
	std::atomic<core::Micros> round_cost; /* the processor time that the last keeper's first round spent looking */

	/* for timer_store/timer_wakeup */
	std::atomic<TimestampTz> timer_told;
	std::atomic<TimestampTz> timer_sleeps_to;
	std::atomic<TimestampTz> timer_next; /* the first that the attendant has seen */

	/* for timers/clock_steps: ClockStep.noticed of the step that all rules have followed */
	std::atomic<int64> rules_followed;

	/* for workqueue/steps/news */
	std::atomic<bool> has_job_news;
	std::atomic<core::Micros> jobs_awaited_until;

	/* for capture/resend */
	std::atomic<bool> has_new_resend;

	/* for upkeep/retention_watch: since when the partition that has waited longest is due; 0: none is */
	std::atomic<TimestampTz> retention_due_since;

	/* for handler_slots, whose lock guards the first */
	HandlerRequest handler_request;
	std::atomic<bool> has_handler_news; /* a process has started, exited or become engaged */
	std::atomic<bool> handler_has_died;
	std::atomic<bool> handlers_were_swept; /* since the server started */

	/* for server/tables/damage: when a worker last met a damaged page; 0: never */
	std::atomic<core::Micros> damage_met_at;

	/* for src/monitor */
	std::atomic<TimestampTz> quiet_until;  /* the last collection stays true until then */
	std::atomic<TimestampTz> quiet_minute; /* the open minute, if it has no events; else 0 */
	std::atomic<Oid> watched_install;	   /* the next three are the Watch of these tables: see sampler.h */
	std::atomic<TimestampTz> watched_since;
	std::atomic<TimestampTz> open_minute;
	std::atomic<core::Micros> sampled;
	std::atomic<TransactionId> recording; /* the keeper's transaction that moves counts into the history */
};

extern const SharedPart agenda_shared_part;

/* These return null if the database has none. agenda_here costs a few loads. */
Agenda *agenda_of(Oid database);
Agenda *agenda_here();

/* Do background workers look after this database? If so, backends leave shared chores to them. */
bool agenda_is_served();

/* Is this a large database, which would be asleep otherwise? */
bool agenda_is_idle();

/* Is queen preloaded, but this database is not served because max_worker_processes is reached? */
bool agenda_lacks_slot();

/* Background workers that run, of all kinds. */
int worker_slots_taken();

/* Have a worker started by that time. A keeper that runs already is woken unless a time is given. */
void agenda_request(Agenda *agenda, WorkerKind kind, TimestampTz at = DT_NOBEGIN);
void agenda_request(WorkerKind kind, TimestampTz at = DT_NOBEGIN);

/* Does this process do the pulse's tasks? */
bool agenda_attends();

/* ---- changes ---- */

/* This transaction may write the tables. If it has written anything when it ends, that counts as a change. */
inline constinit bool agenda_may_change = false;
extern const TransactionParticipant agenda_participant;

/* What this transaction has written so far creates no work, and shows in no statistics. */
void agenda_excuse_writes();

/* Has this transaction written anything that was not excused? */
bool agenda_has_written();

/* Count a change at once. */
void agenda_note_change(Agenda *agenda);

/* When a database that has changed, and must share the processes, is to get its next keeper. */
TimestampTz agenda_next_visit(const Agenda *agenda);

/* The latest time up to now for which the last collection is known to be true, or DT_NOBEGIN. */
TimestampTz agenda_quiet_until();

/* ---- work that time alone will bring ---- */

enum class Chore : int
{
	punctual,	/* is done within a second */
	statistics, /* may wait for queen.collect_interval */
	clean_up,	/* may wait for queen.maintain_interval */
};

inline constinit TimestampTz agenda_foreseen[] = {DT_NOEND, DT_NOEND, DT_NOEND};

/* A task of the keeper has passed something that will need it at this time, even if nobody writes the tables. */
inline void
agenda_foresee(Chore chore, TimestampTz at = DT_NOBEGIN)
{
	agenda_foreseen[(int) chore] = Min(agenda_foreseen[(int) chore], at);
}

/* ---- the launcher ---- */

/* All that have ever been in use, free ones included. */
std::span<Agenda> agendas();

/* Returns null if all are taken. Keeper and pulse are due at once. */
Agenda *agenda_create(Oid database);

/* Make this process the one that requests wake. */
void agenda_claim_launcher();
void agenda_wake_launcher();

/* An atomic minimum. Returns whether it changed the time. */
bool agenda_lower(std::atomic<TimestampTz> *time, TimestampTz to);

} // namespace queen

#endif
