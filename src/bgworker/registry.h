/*
 * registry.h: the background processes in shared memory: their states, statistics and messages. See README.md.
 *
 * Unless queen is preloaded, registry_exists() is false and the registry must not be used. Nothing here raises, or
 * waits for anything but the registry's lock.
 */
#ifndef QUEEN_BGWORKER_REGISTRY_H
#define QUEEN_BGWORKER_REGISTRY_H

#include "server/processes/agenda.h"

namespace queen
{

const char *worker_name(WorkerKind kind);

enum class WorkerState : int
{
	absent,
	starting,
	running,
	leaving,
};

inline constexpr int max_tasks = 18;

/* Statistics of a task since its process started. Timestamps are 0 if there is none. */
struct TaskRecord
{
	char name[32];
	uint64 runs;
	uint64 errors;
	TimestampTz last_run;
	int64 last_took; /* durations are in microseconds */
	int64 longest;
	int64 total;
	TimestampTz next_run; /* DT_NOEND: only when woken */
	TimestampTz last_error;
	int last_sqlstate;
	char last_message[160];
};

struct ProcessRecord
{
	WorkerState state;
	int slot;	   /* of its task statistics, if it has ever started */
	uint64 launch; /* the number of the last launch */
	int pid;	   /* 0: not started yet, or exited */
	int procno;
	TimestampTz since;			/* when the state last changed */
	core::Micros changed;		/* the same, as monotonic_now() */
	bool turn_is_over;			/* the launcher has asked it to exit, at the time in changed */
	uint32 failures;			/* consecutive failed launches and exits */
	core::Micros rest_until;	/* it is not launched again before this time */
	core::Micros waiting_since; /* its work has been due since then, without a process; else 0 */
};

/* A database that has the extension, or may have it. Its agenda has the same index. */
struct RegistryEntry
{
	Oid database; /* InvalidOid: the entry is free */
	bool evicted;
	bool dismissed;
	bool no_extension;	/* reported by a worker */
	bool has_extension; /* likewise */
	uint64 looks;		/* number of requests to check for the extension */
	ProcessRecord processes[kinds_of_database];

	bool
	has_process() const
	{
		for (const ProcessRecord &process : processes)
			if (process.state != WorkerState::absent)
				return true;
		return false;
	}
};

/* Passed from the launcher to a worker in bgw_extra. */
struct Launch
{
	Oid database;
	int index;
	WorkerKind kind;
	uint64 number;
};
static_assert(sizeof(Launch) <= BGW_EXTRALEN);

/*
 * The state as the views show it. entry is null for the launcher. A worker that will get a process when it needs one is
 * "running", because released alerts take any other state for a failure.
 */
const char *process_state(const RegistryEntry *entry, const ProcessRecord *process);

bool registry_exists();

/* Copy a record. Return false if there is no such entry. */
bool registry_entry(int index, RegistryEntry *entry);
bool registry_entry_of(Oid database, RegistryEntry *entry);
void registry_launcher(ProcessRecord *process);
/* Copy the statistics of a process that runs or has just failed. Returns their number. */
int registry_tasks(const ProcessRecord *process, TaskRecord *tasks);

/* When a worker is to be started; DT_NOEND if nothing is planned. */
TimestampTz registry_due(int index, WorkerKind kind);

/* ---- the launcher ---- */

/* Add an entry and an agenda. Returns false if the registry is full. */
bool registry_admit(Oid database);
void registry_free(int index);
void registry_dismiss(int index, bool dismissed);
/* Describe all databases for core/turns.h, and note which are served. Returns when more work falls due. */
core::Micros registry_survey(std::span<core::TurnDatabase> databases, core::Micros now);
/* Other users of background workers have left queen no slot at all. */
void registry_set_starved(bool starved);
void registry_end_turn(int index, WorkerKind kind);
/* Cancel the task of a worker that does not leave. */
void registry_hurry(int index, WorkerKind kind, core::Micros now);
/* End its turn, and cancel its task at once. */
void registry_interrupt(int index, WorkerKind kind);
/* For these two, the caller holds the lock of evict.h. The second begins a launch, and returns its number. */
void registry_end_eviction(int index);
uint64 registry_launch(int index, WorkerKind kind);
/* Record a failed launch, unless the worker has started after all. */
void registry_launch_failed(int index, WorkerKind kind, uint64 launch, bool no_slot);
/* Take the databases poked since the last call and return their number. *all: every database was poked. */
inline constexpr int max_pokes = 32;
int registry_take_pokes(Oid *databases, bool *all);
/* Is there a poke, or an entry that can be freed? */
bool registry_needs_scan();

/* ---- the launcher and workers, about themselves ---- */

/*
 * Claim the record that the launcher prepared; returns false if the launch was abandoned. Any exit releases it. Call
 * this before connecting, so that the release comes after the process has left the ProcArray.
 */
bool registry_claim(const Launch *launch);
void registry_claim_launcher();
void registry_set_state(WorkerState state);
/* Report that the extension is missing. Ignored if registry_looks() has changed from looks, read before the check. */
void registry_say_no_extension(uint64 looks);
bool registry_must_leave();
bool registry_turn_is_over();
/* Do not start this database's worker again for a while. */
void registry_pause(WorkerKind kind, core::Micros until);
uint64 registry_looks();
/* Counts the messages to this process. The latch is not enough, because a lock wait may reset it. */
uint64 registry_rung();

/* What the launcher needs to know to share the processes. step_began is 0 between tasks. */
void registry_set_busy(bool busy);
void registry_set_step(core::Micros step_began);

void registry_name_task(int task, const char *name);
void registry_task_ran(int task, TimestampTz began, int64 took, core::Micros next_in);
void registry_task_failed(int task, TimestampTz began, int64 took, core::Micros next_in, int sqlstate,
						  const char *message);
/* Record that a task was postponed without running. */
void registry_task_next(int task, core::Micros next_in);

/* ---- backends; also in COMMIT and ABORT ---- */

/* Make the launcher forget what it knows of a database, or of all, and check again. */
void registry_poke(Oid database);
void registry_poke_all();
/* Ask the workers of a database to check that the extension still exists. */
void registry_look(Oid database);
/* Ask the workers of a database to exit. Returns how many remain. */
int registry_evict(Oid database);
/* Send them SIGTERM. */
void registry_terminate(Oid database);
/* Broadcast when a worker exits. */
ConditionVariable *registry_gone();

/* Called once by _PG_init. */
void registry_init();

} // namespace queen

#endif
