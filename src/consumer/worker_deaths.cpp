/*
 * worker_deaths.cpp: deciding whether a worker is gone. See worker_leases.h and README.md.
 *
 * Raises for memory. Locks: the roster's, briefly. Runs in keepers.
 */
#include "consumer/worker_leases.h"

#include "consumer/roster.h"

namespace queen
{

namespace
{

/* A worker that can reach the server does so within this time, and so does its witness. */
constexpr int64 patience = 15 * USECS_PER_SEC;

/* The effects of one outage on different connections lie within this time. */
constexpr int64 spread = 3 * USECS_PER_SEC;

struct Evidence
{
	TimestampTz now;
	LocalArray<RosterEntry> workers;
	LocalArray<RosterSession> sessions;
};

/* When the worker's socket broke, or it or its witness fell silent; 0 if neither has happened. */
TimestampTz
vanished_at(const RosterEntry &worker, TimestampTz now)
{
	if (worker.gone_at != 0 || worker.waiter != 0)
		return 0;
	if (worker.is_broken && !worker.has_witness())
		return worker.broke_at;
	return worker.silence_counts() && worker.last_sign() <= now - patience ? worker.last_sign() : 0;
}

/* A death breaks all sockets. One that has long had no call may have been cut off unnoticed. */
bool
has_other_socket(const Evidence &evidence, const RosterEntry &worker)
{
	return std::ranges::any_of(evidence.sessions, [&](const RosterSession &session) {
		return session.key == worker.key && session.is_direct && session.called_at > worker.broke_at - USECS_PER_MINUTE;
	});
}

/* Has all else on its route gone on? Several poolers may share that, so a session of its own pooler must have gone on. */
bool
has_vanished_alone(const Evidence &evidence, const RosterEntry &worker, TimestampTz vanished)
{
	const auto coincides = [&](TimestampTz at) { return at > worker.first_call && std::abs(at - vanished) < spread; };
	const auto is_companion = [&](const RosterEntry &other) {
		return other.key != worker.key && other.route == worker.route && other.gone_at == 0 &&
			   other.first_call < vanished &&
			   (coincides(other.broke_at) || (other.silence_counts() && coincides(other.last_sign())));
	};
	const auto is_of_its_pooler = [&](const RosterSession &session) { return session.is_of_pooler_of(worker); };

	return evidence.now >= vanished + spread && std::ranges::none_of(evidence.workers, is_companion) &&
		   (!worker.pooled || worker.relinked_at > vanished + USECS_PER_SEC ||
			std::ranges::any_of(evidence.sessions, is_of_its_pooler));
}

/* Since when its peers show that the worker could have called. One that takes its place may have another route. */
TimestampTz
could_call_since(const Evidence &evidence, const RosterEntry &worker, TimestampTz vanished, bool is_alone)
{
	TimestampTz earliest = DT_NOEND;

	for (const RosterEntry &peer : evidence.workers)
	{
		const TimestampTz since = Max(vanished, peer.reachable_since);
		const TimestampTz until = peer.pooled ? peer.served_at : peer.waiter != 0 ? evidence.now : peer.last_call;
		const bool is_newcomer = peer.first_call > vanished && peer.pooled == worker.pooled && peer.role == worker.role;
		const bool was_away_too = since > vanished && peer.absent_since < vanished + spread;
		const bool shares_fate = peer.route == worker.route && (is_alone || !worker.pooled || was_away_too);

		if (peer.key != worker.key && (shares_fate || is_newcomer) && until >= since + spread)
			earliest = Min(earliest, since);
	}
	return earliest;
}

/* From when the worker counts as gone; 0 while that is in doubt. */
TimestampTz
time_of_death(const Evidence &evidence, const RosterEntry &worker, TimestampTz vanished)
{
	const bool is_alone = has_vanished_alone(evidence, worker, vanished);

	if (has_other_socket(evidence, worker))
		return 0;
	if (worker.route == 0 || (worker.is_broken && is_alone))
		return vanished;

	const TimestampTz since = could_call_since(evidence, worker, vanished, is_alone);

	return since == vanished || since <= evidence.now - patience ? since : 0;
}

} // namespace

TimestampTz
worker_deaths_judge()
{
	const Evidence evidence = {GetCurrentTimestamp(), roster_read(), roster_read_sessions()};
	const TimestampTz soon = evidence.now + USECS_PER_SEC;
	TimestampTz next = DT_NOEND;
	TimestampTz last_arrival = 0;

	for (const RosterEntry &worker : evidence.workers)
		last_arrival = Max(last_arrival, worker.reachable_since);
	for (const RosterEntry &worker : evidence.workers)
	{
		const TimestampTz vanished = vanished_at(worker, evidence.now);

		CHECK_FOR_INTERRUPTS();
		if (vanished == 0 && worker.gone_at == 0 && worker.silence_counts())
			next = Min(next, Max(worker.last_sign() + patience, soon));
		if (vanished == 0)
			continue;
		if (const TimestampTz death = time_of_death(evidence, worker, vanished))
			roster_change(worker.key, [&](RosterEntry *entry) {
				if (vanished_at(*entry, evidence.now) != vanished)
					return;
				entry->gone_at = death;
				entry->sweep_at = evidence.now;
				entry->sweeps = 0;
			});
		/* later, only an arrival or the end of a session can settle it, and those are news */
		else if (evidence.now < Max(vanished, last_arrival) + patience + spread)
			next = soon;
	}
	return next;
}

} // namespace queen
