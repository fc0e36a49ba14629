/*
 * registry_turns.cpp: what the registry and the agendas say about which databases need a process, and which may keep one.
 *
 * Never raises. Locks: the registry's. Runs in the launcher, and for the views in backends.
 */
#include <algorithm>
#include <csignal>

#include "bgworker/registry_memory.h"
#include "server/clock.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* A worker that waits so long for its turn is shown as having no slot. */
constexpr core::Micros starved_after = 90 * USECS_PER_SEC;

/* A worker that has failed, and is neither due nor started so long after its rest, is not needed. */
constexpr core::Micros unneeded_after = 10 * USECS_PER_SEC;

/* A keeper whose step takes longer cannot stand in for the pulse. */
constexpr core::Micros slow_step = 250 * 1000;

/* The task of a worker whose turn is over is cancelled after so long, or sooner if it waits for a lock. */
constexpr core::Micros leave_time = 10 * USECS_PER_SEC;
constexpr core::Micros leave_time_at_lock = 200 * 1000;

/* A database stays awake for this many times what it costs to start its keeper again. */
constexpr int64 awake_share = 30;

bool
is_resting_after_failure(const ProcessRecord *process, core::Micros now)
{
	return process->state == WorkerState::absent && process->failures > 0 && process->rest_until > now;
}

bool
is_at_lock(const ProcessRecord *process)
{
	return process->pid != 0 && (ProcGlobal->allProcs[process->procno].wait_event_info & 0xFF000000) == PG_WAIT_LOCK;
}

core::TurnWorker
describe_process(const ProcessRecord &process, bool is_barred, core::Micros now)
{
	using core::Activity;

	if (process.state == WorkerState::absent)
		return {is_barred || process.rest_until > now ? Activity::barred : Activity::absent};
	if (process.state == WorkerState::leaving || process.turn_is_over)
		return {Activity::leaving, process.changed};

	/* the start is no part of its turn, unless a catalog is locked */
	const core::Micros since = process.state == WorkerState::starting ? (is_at_lock(&process) ? process.changed : now)
																	  : registry->slots[process.slot].busy_since.load();

	return {since != 0 ? Activity::busy : Activity::resting, since};
}

TimestampTz
next_timer(const Agenda &agenda)
{
	return setting_timers ? std::min<TimestampTz>(agenda.timer_told, agenda.timer_next) : DT_NOEND;
}

/* After a change. A keeper that stays for an hour costs about as much as one that reads all partitions again. */
core::Micros
time_awake(const Agenda &agenda)
{
	if (setting_sleep_after < 0)
		return core::never / 2;
	return std::max<int64>(
		{setting_sleep_after * USECS_PER_SEC, agenda.round_cost * awake_share, agenda.is_large ? longest_sleep : 0});
}

/* Returns when more work falls due. */
core::Micros
survey(int index, core::TurnDatabase *database, TimestampTz wall, core::Micros now)
{
	RegistryEntry &entry = registry->entries[index];
	Agenda &agenda = agendas()[index];
	const ProcessRecord &keeper = entry.processes[(int) WorkerKind::keeper];
	const core::Micros step_began = keeper.pid != 0 ? registry->slots[keeper.slot].step_began.load() : 0;
	const bool is_in_long_step = step_began != 0 && now - step_began > slow_step;
	const bool is_barred = !OidIsValid(entry.database) || entry.evicted || entry.dismissed || entry.no_extension;
	const bool is_served = !is_barred && !registry->is_starved && !is_resting_after_failure(&keeper, now);
	core::Micros next = core::never;

	if (agenda.is_served != is_served)
		agenda.is_served = is_served;
	database->is_known = !is_barred && entry.has_extension;
	database->is_guess = !database->is_known && next_timer(agenda) > wall;
	database->keeper_is_slow = is_in_long_step && !agenda.standing_in;
	database->keeper_is_blocked =
		(is_in_long_step || (keeper.state == WorkerState::starting && now - keeper.changed > slow_step)) &&
		is_at_lock(&keeper);
	/* the last change may be a second later than used_at */
	database->used_until = agenda.used_at + USECS_PER_SEC + time_awake(agenda);
	for (int kind = 0; kind < kinds_of_database; kind++)
	{
		ProcessRecord &process = entry.processes[kind];
		core::TurnWorker &worker = database->workers[kind] = describe_process(process, is_barred, now);
		TimestampTz due = worker.activity == core::Activity::absent ? registry_due(index, (WorkerKind) kind) : DT_NOEND;

		if (kind == (int) WorkerKind::pulse && keeper.state == WorkerState::running && !database->keeper_is_slow)
			due = DT_NOEND;
		/* a commit may have left notifications to that keeper */
		else if (kind == (int) WorkerKind::pulse && database->keeper_is_slow &&
				 worker.activity == core::Activity::absent && agenda.used_at > process.changed)
			due = wall;
		if (due > wall)
		{
			process.waiting_since = 0;
			next = Min(next, now + (Min(due, wall + longest_sleep) - wall));
		}
		else
			worker.waiting_since = process.waiting_since = process.waiting_since != 0 ? process.waiting_since : now;
		if (process.rest_until > now)
			next = Min(next, process.rest_until);
	}
	return next;
}

} // namespace

const char *
process_state(const RegistryEntry *entry, const ProcessRecord *process)
{
	static constexpr const char *names[] = {"absent", "starting", "running", "leaving"};
	const core::Micros now = monotonic_now();
	const bool is_absent = process->state == WorkerState::absent;

	if (entry != nullptr && entry->evicted && is_absent)
		return "evicted";
	if (is_resting_after_failure(process, now))
		return "resting";
	if (entry == nullptr || entry->evicted || entry->dismissed || entry->no_extension)
		return names[(int) process->state];
	if (process->pid == 0 &&
		(registry->is_starved || (process->waiting_since != 0 && now - process->waiting_since > starved_after)))
		return "no slot";
	if (is_absent && entry->has_extension && process->waiting_since == 0 && now > process->rest_until + unneeded_after)
		return "running";
	/* the starts and exits of turns are nothing to report */
	return process->state == WorkerState::running || (process->failures == 0 && entry->has_extension) ? "running"
																									  : "starting";
}

TimestampTz
registry_due(int index, WorkerKind kind)
{
	const Agenda &agenda = agendas()[index];

	return std::min<TimestampTz>(agenda.due[(int) kind], kind == WorkerKind::pulse ? next_timer(agenda) : DT_NOEND);
}

core::Micros
registry_survey(std::span<core::TurnDatabase> databases, core::Micros now)
{
	const TimestampTz wall = GetCurrentTimestamp();
	core::Micros next = core::never;

	LWLockAcquire(&registry->lock.lock, LW_EXCLUSIVE);
	for (int index = 0; index < std::ssize(databases); index++)
		next = std::min(next, survey(index, &databases[index], wall, now));
	LWLockRelease(&registry->lock.lock);
	return next;
}

void
registry_set_starved(bool starved)
{
	registry->is_starved = starved;
}

void
registry_end_turn(int index, WorkerKind kind)
{
	ProcessRecord *process = &registry->entries[index].processes[(int) kind];

	LWLockAcquire(&registry->lock.lock, LW_EXCLUSIVE);
	process->turn_is_over = true;
	process->changed = monotonic_now();
	registry_ring(process);
	LWLockRelease(&registry->lock.lock);
}

void
registry_interrupt(int index, WorkerKind kind)
{
	ProcessRecord *process = &registry->entries[index].processes[(int) kind];

	LWLockAcquire(&registry->lock.lock, LW_EXCLUSIVE);
	if (process->state == WorkerState::running && process->pid != 0)
	{
		process->turn_is_over = true;
		registry_ring(process);
		(void) kill(process->pid, SIGINT);
	}
	LWLockRelease(&registry->lock.lock);
}

void
registry_hurry(int index, WorkerKind kind, core::Micros now)
{
	const ProcessRecord *process = &registry->entries[index].processes[(int) kind];

	LWLockAcquire(&registry->lock.lock, LW_SHARED);
	if ((process->state == WorkerState::running || is_at_lock(process)) && process->turn_is_over &&
		now - process->changed >=
			(is_at_lock(process) || kind == WorkerKind::compactor ? leave_time_at_lock : leave_time))
		(void) kill(process->pid, SIGINT);
	LWLockRelease(&registry->lock.lock);
}

} // namespace queen
