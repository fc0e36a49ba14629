/*
 * keeper.cpp: the tasks of a database's keeper: slow work on tables, in bounded steps.
 *
 * Raises in tasks. Locks: see the files that the tasks call. Runs in keepers.
 */
#include <utility>

#include "bgworker/process.h"
#include "capture/resend.h"
#include "consumer/roster.h"
#include "consumer/work_notify.h"
#include "consumer/worker_leases.h"
#include "handlers/dispatch.h"
#include "handlers/orphans.h"
#include "hotlist/sweep.h"
#include "limits/rate_rows.h"
#include "log/catalog/groups.h"
#include "log/pop/ring_floor.h"
#include "monitor/collector.h"
#include "monitor/sampler.h"
#include "queue/queues.h"
#include "server/clock.h"
#include "server/settings.h"
#include "server/tables/damage.h"
#include "server/tables/expired_rows.h"
#include "timer_store/timer_wakeup.h"
#include "upkeep/clock_steps.h"
#include "upkeep/maintain.h"
#include "upkeep/retention_watch.h"
#include "workqueue/counts/repair_requests.h"
#include "workqueue/end/cleaner.h"
#include "workqueue/flows/fan_in.h"

namespace queen
{

namespace
{

core::Micros
seconds(int count)
{
	return (core::Micros) count * USECS_PER_SEC;
}

/* Convert a delay in microseconds to a task's return value. */
core::Micros
after(int64 delay)
{
	return delay == 0 ? 0 : monotonic_now() + delay;
}

/* Apply retention to partitions as they become due. */
core::Micros
retention(core::Micros)
{
	return setting_maintain_interval == 0 ? core::never : after(retention_watch_step());
}

/* Repeated passes over some phases of CALL queen.maintain(), one step per run. */
struct Passes
{
	uint32 phases;
	int share; /* looking in vain takes at most 1/share of the time; 0: no limit */
	MaintainPass pass;
	bool under_way;
	bool has_failed;   /* its last step */
	core::Micros took; /* the pass so far, in vain */
	core::Micros due;
};

core::Micros
step(Passes *passes, core::Micros now)
{
	const core::Micros interval = seconds(setting_maintain_interval);

	if (interval == 0)
	{
		passes->under_way = false;
		return core::never;
	}
	if (!passes->under_way)
	{
		/* also when an error has cut the last one short */
		if (now < passes->due)
			return passes->due;
		maintain_begin(&passes->pass, passes->phases);
		passes->under_way = true;
		passes->took = 0;
		passes->due = now + interval;
	}
	swept_rows = {};
	if (std::exchange(passes->has_failed, true) && damage_is_recent())
		passes->under_way = maintain_pass_over(&passes->pass);
	else
		passes->under_way = maintain_step(&passes->pass);
	passes->has_failed = false;

	/* If deleting lengthened the pause, each pass would find more to delete than the last, and the table would grow. */
	const core::Micros took = monotonic_now() - now;

	passes->took += swept_rows.read == 0 ? took : took * swept_rows.left / swept_rows.read;
	if (passes->under_way)
		return 0;
	passes->due = Max(passes->due, now + passes->took * passes->share);
	return passes->due;
}

/*
 * Delete dropped and purged queues, unsubscribed groups, dead letters and history, and bury exhausted jobs. The phases
 * take turns, so that one tenant's large drop does not delay the expiry of another's groups and dead letters.
 */
core::Micros
clean_up(core::Micros now)
{
	static constinit Passes all[] = {{maintain_phase(MaintainPhase::dropped)},
									 {maintain_phase(MaintainPhase::retired_groups)},
									 {maintain_phase(MaintainPhase::dead_letters)},
									 {maintain_phase(MaintainPhase::exhausted), 100},
									 {maintain_phase(MaintainPhase::finished)},
									 {maintain_phase(MaintainPhase::results)},
									 {maintain_phase(MaintainPhase::attempts), 20},
									 {maintain_phase(MaintainPhase::links) | maintain_phase(MaintainPhase::steps), 50}};
	static constinit Size turn = 0;
	core::Micros next = core::never;

	if (setting_maintain_interval == 0)
		return next;
	for (Size i = 0; i < lengthof(all); i++)
	{
		Passes *passes = &all[turn++ % lengthof(all)];

		if (passes->under_way || now >= passes->due)
		{
			(void) step(passes, now);
			break;
		}
	}
	for (const Passes &passes : all)
		next = Min(next, passes.under_way ? 0 : passes.due);
	return next;
}

/* Delete expired dedup_keys. This scans all keys and is not urgent. */
core::Micros
expire_keys(core::Micros now)
{
	static constinit Passes passes = {maintain_phase(MaintainPhase::keys) | maintain_phase(MaintainPhase::job_keys) |
										  maintain_phase(MaintainPhase::rates),
									  50};

	/* a consumer waits for this */
	rate_rows_store_wanted();
	return step(&passes, now);
}

/* Expire messages of work queues. Runs again at the next expiry that the pass saw, at most once a second. */
core::Micros
expire_messages(core::Micros now)
{
	static constinit bool under_way = false;
	const core::Micros interval = seconds(setting_maintain_interval);
	const bool first = !under_way;
	TimestampTz next;

	/* an error cuts the pass short */
	under_way = false;
	if (interval == 0)
		return core::never;
	under_way = messages_expire_step(first, &next);
	if (under_way)
		return 0;
	agenda_foresee(Chore::punctual, next);
	return now + Min(Max(next - GetCurrentTimestamp(), (int64) USECS_PER_SEC), interval);
}

/* Repair the counts of queues that a transaction found wrong. */
core::Micros
repair_counts(core::Micros now)
{
	const bool repaired = repair_request_step();

	if (!repair_request_pending())
		return core::never;
	agenda_foresee(Chore::punctual);
	/* counts that other transactions are using must wait for them */
	return repaired ? 0 : now + seconds(1);
}

/* Collect the state of queues for the views. */
core::Micros
collect_state(core::Micros)
{
	int64 ahead;

	/* an apply worker reports no changes, and only collections foresee the end of a job's last lease */
	if (tables_are_subscribed() || (collect_due() < 0 && setting_maintain_interval > 0))
		agenda_foresee(Chore::statistics);
	if (collect_due() < 0)
		return core::never;
	sample_quiet_minutes();
	ahead = collect_ahead();
	if (ahead == 0)
		return 0;
	if (collect_due() == 0)
		collect(loop_is_making_way);
	return after(Min(ahead, collect_due()));
}

/* Record the minute that has ended in the history, or at the last the one under way. */
template <bool is_last>
core::Micros
sample_throughput(core::Micros)
{
	const int64 again = sample_minute(is_last);

	return again < 0 ? core::never : after(again);
}

/* Names for the hot-list's log lines, which only the keeper of their database can look up. */
void
name_ring(const core::hotlist::RingKey &key, StringInfo out)
{
	MemoryContext caller = CurrentMemoryContext;
	QueueRow queue;
	GroupRow group;

	if (key.queue.database != MyDatabaseId)
		return;
	StartTransactionCommand();
	if (try_lock_extension() == ExtensionLock::locked && key.queue.install_id == own_install_id())
	{
		if (queue_find_by_id(key.queue.queue_id, &queue) && group_find_by_id(key.group_id, &group))
			appendStringInfo(out, " (queue \"%s\", group \"%s\")", queue.name, group.name);
	}
	CommitTransactionCommand();
	MemoryContextSwitchTo(caller);
}

constexpr Task keeper_tasks[] = {
	{"stand-in: wake", TaskNeeds::nothing, false, [] { return true; }, pulse_tick, true},
	{"stand-in", TaskNeeds::tables, false, timer_wakeup_exists, pulse_fire, true},
	{"stand-in: flows", TaskNeeds::tables, false, fan_in_has_news, fan_in_task, true},
	{"stand-in: work queues", TaskNeeds::tables, false, work_notify_take_news, handlers_dispatch, true},
	{"upkeep", TaskNeeds::nothing, false, nullptr, [](core::Micros) { return hotlist_upkeep(name_ring); }},
	{"floor", TaskNeeds::tables, false, [] { return agenda_here()->clock_was_set.load(); },
	 [](core::Micros) { return after(ring_floor_step()); }},
	{"retention", TaskNeeds::tables, false, nullptr, retention},
	{"clean-up", TaskNeeds::tables, false, nullptr, clean_up},
	{"keys", TaskNeeds::tables, false, rate_rows_store_is_wanted, expire_keys},
	{"messages", TaskNeeds::tables, false, nullptr, expire_messages},
	/* before the state, which fails on wrong counts */
	{"counts", TaskNeeds::tables, false, repair_request_pending, repair_counts},
	{"state", TaskNeeds::tables, true, nullptr, collect_state},
	{"throughput", TaskNeeds::tables, false, nullptr, sample_throughput<false>, false, sample_throughput<true>},
	{"leases", TaskNeeds::tables, false, roster_take_news, worker_leases_sweep},
	{"handlers", TaskNeeds::tables, false, handlers_have_orphans, handlers_sweep_orphans},
	{"captures", TaskNeeds::tables, false, resend_has_news, resend_step},
	{"space", TaskNeeds::tables, false, compactor_has_news, compactor_plan},
	{"clock", TaskNeeds::tables, false, nullptr, [](core::Micros) { return after(deadlines_follow_clock()); }},
};
static_assert(std::size(keeper_tasks) <= max_tasks);

} // namespace

} // namespace queen

void
queen_keeper_main(Datum)
{
	queen::worker_main(queen::WorkerKind::keeper, queen::keeper_tasks);
}
