/*
 * pace.cpp: see pace.h.
 *
 * Never raises. Locks: the roster's, briefly. Runs in backends.
 */
#include "consumer/pace.h"

namespace queen
{

namespace
{

/* How soon a report is tried again after its row was locked. */
constexpr int64 locked_retry = 250'000;

/* A full worker calls again when a handler ends, and otherwise after this time. */
constexpr int64 full_rest = USECS_PER_SEC;

/* Between two calls of a worker that cannot sleep, or whose take has failed. */
constexpr int64 polling_rest = 100'000;

/* After a failure, each queue is taken from in a subtransaction for so long. */
constexpr int64 careful_time = 10 * USECS_PER_SEC;

/* Rests that gather nothing only slow a chain of jobs down. After so many, only every so-manyth is made. */
constexpr uint32 vain_rests = 8;
constexpr uint32 trial_interval = 32;

/* Without preloading, a direct session remembers the times of its worker. */
constinit uint64 paced_worker = 0;
constinit PaceTimes times_of_session = {};

int64
rest_after(const WorkerTake &take, uint32 lone_takes)
{
	if (take.is_full)
		return full_rest;
	if (take.alone || take.must_commit || take.passed)
		return 0;
	if (take.deliveries.count == 0)
		return take.failures.count > 0 ? polling_rest : 0;
	/* the handler of a queue that is at its limit will probably end meanwhile, which saves waking the next call */
	return lone_takes <= vain_rests || lone_takes % trial_interval == 0 || take.has_full_queue ? take.deliveries.pace
																							   : 0;
}

} // namespace

void
Pace::begin(const RosterEntry &worker, bool pooled, bool follows_loss)
{
	/* the worker's clock may round its rest down */
	const TimestampTz now = GetCurrentTimestamp() + 2000;

	has_roster = worker.first_call != 0;
	rests_in_call = pooled && has_roster && !worker.has_witness();
	times = has_roster || pooled || paced_worker != worker.key ? worker.times : times_of_session;
	/* the clock may have been set back */
	times.alone_until = Min(times.alone_until, now + alone_time);
	times.careful_until = follows_loss ? now + careful_time : Min(times.careful_until, now + careful_time);
	if (follows_loss || times.beat_at <= now)
		holding.due = all_heartbeats;
	else if (times.retry_at <= now)
		holding.due = times.locked;
	holding.interval = max_heartbeat_interval;
	holding.has_waited_long = is_alone() && times.alone_until <= now;
}

void
Pace::note_reports()
{
	const TimestampTz now = GetCurrentTimestamp();
	const bool was_beat = holding.due == all_heartbeats;

	/* a locked row does not show its queue */
	times.interval = !was_beat || holding.locked != 0 ? Min(times.interval, holding.interval) : holding.interval;
	if (holding.held == 0 || times.interval == 0)
		times.interval = holding.interval;
	times.beat_at = was_beat || holding.held == 0 ? now + times.interval : Min(times.beat_at, now + times.interval);
	times.locked = (times.locked & ~holding.due) | holding.locked;
	if (holding.locked != 0 && (holding.due != 0 || times.retry_at <= now))
		times.retry_at = now + locked_retry;
	if (holding.starts_alone || (holding.waiting > 0 && !is_alone()))
		times.alone_until = now + alone_time;
	else if (holding.waiting == 0 && (holding.running == 0 || times.alone_until <= now))
		times.alone_until = 0;
}

int64
Pace::bound(int64 timeout, bool may_be_done) const
{
	if (holding.held == 0)
		return may_be_done ? 0 : timeout;
	/* without a roster, no outcome could end the sleep */
	if (holding.must_answer || !has_roster)
		return 0;

	const TimestampTz until = std::min(
		{times.beat_at, times.locked != 0 ? times.retry_at : DT_NOEND, is_alone() ? times.alone_until : DT_NOEND});

	return std::clamp<int64>(until - GetCurrentTimestamp(), 0, timeout);
}

int64
Pace::finish(uint64 worker, const WorkerTake &take, bool may_be_ready)
{
	const WorkerDeliveries *deliveries = &take.deliveries;
	const TimestampTz now = GetCurrentTimestamp();

	if (deliveries->count > 0)
	{
		const bool may_be_chain = deliveries->count == 1 && now < times.taken_at + deliveries->pace * 3 / 2;

		times.lone_takes = may_be_chain ? times.lone_takes + 1 : 0;
		times.taken_at = now;
		times.interval = Min(times.interval, deliveries->heartbeat);
		times.beat_at = holding.held == 0 ? now + times.interval : Min(times.beat_at, now + times.interval);
	}
	times.vain_looks = deliveries->count > 0 ? 0 : times.vain_looks + may_be_ready;
	/* another job's crash must not cost a prefetched job its last attempt */
	if (deliveries->has_suspect || (deliveries->has_last_attempt && take.ahead > 0))
		times.beat_at = now;
	if (take.failures.count > 0)
		times.careful_until = now + careful_time;

	int64 rest = may_be_ready ? 0 : rest_after(take, times.lone_takes);

	if (!has_roster && holding.held > 0 && deliveries->count == 0 && !may_be_ready)
		rest = Min(polling_rest, times.interval / 2);
	if (holding.held > 0 || deliveries->count > 0)
		rest = std::clamp<int64>(Min(times.beat_at, times.locked != 0 ? times.retry_at : DT_NOEND) - now, 0, rest);
	times.rest_until = rests_in_call && !take.is_full && !deliveries->has_urgent ? now + rest : 0;
	roster_change(worker, [&](RosterEntry *entry) { entry->times = times; });
	paced_worker = worker;
	times_of_session = times;
	return rests_in_call && take.failures.count == 0 ? 0 : rest;
}

} // namespace queen
