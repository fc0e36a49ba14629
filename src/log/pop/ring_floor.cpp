/*
 * ring_floor.cpp: periodic walks for a database's rings. See ring_floor.h.
 *
 * Raises; the ring then still owes its walk. Locks: see ring_walk.cpp. Runs in the keeper, and in tests.
 */
#include "log/pop/ring_floor.h"

#include "hotlist/sweep.h"
#include "log/pop/ring_walk.h"
#include "server/clock.h"
#include "server/memory/containers.h"
#include "server/processes/agenda.h"
#include "server/settings.h"
#include "server/tables/relations.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* After walks, pause for this many times their duration. */
constexpr int64 walk_share = 100;

/* A step begins no further walk after so long. */
constexpr hot::Micros step_time = 10 * 1000;

/* Waking up costs ten times the walk of a small queue, so rings that fall due within so long are walked together. */
constexpr int64 min_pause = USECS_PER_SEC;

struct DueRing
{
	hot::Micros at;
	ServedRing served;
};

/* List the rings of these tables whose walks are due, in that order. Returns when the next is, or `never`. */
hot::Micros
list_due(Oid install_id, hot::Micros interval, hot::Micros now, LocalArray<DueRing> *due)
{
	hot::Micros next = hot::never;

	for (uint32 i = 0; i < hot::ring_places(hotlist()); i++)
	{
		ServedRing served;
		hot::Micros at;

		if (!hot::ring_key(hotlist(), i, &served.key, &served.ring) || served.key.queue.database != MyDatabaseId ||
			served.key.queue.install_id != install_id)
			continue;
		at = hot::floor_due(hotlist(), served.ring, interval);
		/* a walk is useless while the pool is full: pops use the tables until there is room */
		if (at >= next || hot::owes(hotlist(), served.ring, at, interval) == hot::Owes::full)
			continue;
		if (at > now)
			next = at;
		else
			due->append({at, served});
	}
	due->sort_by(&DueRing::at);
	return next;
}

/* Walk for the ring, or remove it if its queue or group is gone. Does nothing if another session is walking. */
void
walk_for(const ServedRing *served)
{
	QueueRow queue;
	GroupRow group;

	if (queue_find_by_id(served->key.queue.queue_id, &queue) && group_find_by_id(served->key.group_id, &group) &&
		group.queue_id == queue.queue_id)
		(void) ring_walk(&queue, &group, served);
	else
		hot::forget_ring(hotlist(), served->key);
}

/*
 * The last change may have bypassed the rings, so a keeper comes once more when their walks are due, jitter included.
 * Returns that time.
 */
hot::Micros
foresee_walks(hot::Micros interval, hot::Micros now)
{
	const Agenda *agenda = agenda_here();
	const hot::Micros at = agenda != nullptr ? agenda->used_at + USECS_PER_SEC + interval * 5 / 4 : 0;

	if (at > now)
		agenda_foresee(Chore::punctual, GetCurrentTimestamp() + (at - now));
	return at;
}

} // namespace

int64
ring_floor_step()
{
	static constinit bool has_paused = false;
	const bool is_first = !std::exchange(has_paused, true);
	const hot::Micros interval = hotlist_floor();
	const hot::Micros began = hotlist_exists() ? monotonic_now() : 0;
	LocalArray<DueRing> due = {};
	hot::Micros next;

	/* candidates are parked by the monotonic clock, for delays that end by the other */
	if (Agenda *agenda = agenda_here(); hotlist_exists() && agenda != nullptr && agenda->clock_was_set.exchange(false))
		xact_notes_owe_all(own_install_id());
	if (!hotlist_exists() || !setting_hotlist || interval == 0)
		return USECS_PER_MINUTE;
	next = list_due(own_install_id(), interval, began, &due);

	const hot::Micros last_visit = due.count > 0 || next != hot::never ? foresee_walks(interval, began) : 0;
	/* that keeper leaves at its first pause, so it must not pause before those walks are done */
	const bool is_last_visit = is_first && MyBgworkerEntry != nullptr && began >= last_visit;

	/* a database that is awake only because of its size needs no more walks than one that sleeps */
	if (due.count > 0 && due.items[0].at > last_visit && agenda_is_idle())
		return interval / 10;
	/* a ring created from now on is due no sooner than one interval from now */
	if (due.count == 0)
		return next == hot::never ? interval : Min(next - began, interval);
	for (const DueRing &ring : due)
	{
		/* the walk for another group of its queue may have served it */
		if (hot::floor_due(hotlist(), ring.served.ring, interval) <= began)
			walk_for(&ring.served);
		if (monotonic_now() - began >= step_time)
		{
			has_paused = !is_last_visit || ring.at > last_visit;
			break;
		}
	}
	if (!has_paused)
		return 0;
	return Max((monotonic_now() - began) * walk_share, Min(min_pause, interval / 10));
}

} // namespace queen
