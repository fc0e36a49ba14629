/*
 * ring_floor.cpp: periodic walks for a database's rings. See ring_floor.h.
 *
 * Raises; the ring then still owes its walk. Locks: see ring_walk.cpp. Runs in the keeper, and in tests.
 */
#include "log/pop/ring_floor.h"

#include "hotlist/sweep.h"
#include "log/pop/ring_walk.h"
#include "server/clock.h"
#include "server/relations.h"
#include "server/settings.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* After a walk, pause for this many times its duration. */
constexpr int64 walk_share = 100;

/* The pause when another session is already walking for the ring. */
constexpr int64 look_again = USECS_PER_SEC;

constinit ClockWatch clock_watch = {};

/* Find the ring of these tables whose walk is due first. Returns when, or `never`. */
hot::Micros
first_due(Oid install_id, hot::Micros interval, ServedRing *first)
{
	hot::Micros due = hot::never;

	for (uint32 i = 0; i < hot::ring_places(hotlist()); i++)
	{
		ServedRing served;
		hot::Micros at;

		if (!hot::ring_key(hotlist(), i, &served.key, &served.ring) || served.key.queue.database != MyDatabaseId ||
			served.key.queue.install_id != install_id)
			continue;
		at = hot::floor_due(hotlist(), served.ring, interval);
		/* a walk is useless while the pool is full: pops use the tables until there is room */
		if (at >= due || hot::owes(hotlist(), served.ring, at, interval) == hot::Owes::full)
			continue;
		due = at;
		*first = served;
	}
	return due;
}

/* Walk for the ring, or remove it if its queue or group is gone. Returns false if another session is walking. */
bool
walk_for(const ServedRing *served)
{
	QueueRow queue;
	GroupRow group;

	if (queue_find_by_id(served->key.queue.queue_id, &queue) && group_find_by_id(served->key.group_id, &group) &&
		group.queue_id == queue.queue_id)
		return ring_walk(&queue, &group, served);
	hot::forget_ring(hotlist(), served->key);
	return true;
}

} // namespace

int64
ring_floor_step()
{
	const hot::Micros interval = hotlist_floor();
	const hot::Micros began = hotlist_exists() ? monotonic_now() : 0;
	ServedRing first = {};
	hot::Micros due;

	/* candidates are parked by the monotonic clock, for delays that end by the other */
	if (hotlist_exists() && clock_watch.step() > 0)
		xact_notes_owe_all(own_install_id());
	if (!hotlist_exists() || !setting_hotlist || interval == 0)
		return USECS_PER_MINUTE;
	due = first_due(own_install_id(), interval, &first);
	/* a ring created from now on is due no sooner than one interval from now */
	if (due > began)
		return due == hot::never ? interval : Min(due - began, interval);
	if (!walk_for(&first))
		return look_again;
	return (monotonic_now() - began) * walk_share;
}

} // namespace queen
