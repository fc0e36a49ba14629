/*
 * look.h: is there work for a group, or in a work queue? Looks that take nothing, and where to wait when they find nothing.
 *
 * Raises. Locks: those of tables, and what subscribing a group locks (groups.h).
 */
#ifndef QUEEN_LOG_POP_LOOK_H
#define QUEEN_LOG_POP_LOOK_H

#include "hotlist/journal.h"
#include "hotlist/waiting.h"
#include "log/names/groups.h"
#include "log/names/queues.h"
#include "log/pop/claim.h"

namespace queen
{

/* For whom a consumer asks. */
struct Consumer
{
	Name queue;
	Name group;
	const Name *partition; /* the only one, or null */
	bool takes; /* it pops: only then a group that does not exist is subscribed, and a work queue is an error */
};

enum class ConsumerFind
{
	no_queue,
	running, /* another transaction subscribes the group */
	there,
	/* only for who takes nothing: */
	no_group,	/* group says what a first pop would subscribe */
	work_queue, /* without groups */
};

/* The queue and its group. */
ConsumerFind consumer_find(const Consumer *consumer, QueueRow *queue, GroupRow *group);

/* What a consumer finds in whose place it waits. */
struct ConsumerPlace
{
	ConsumerFind find;
	QueueRow queue; /* unless there is none */
	GroupRow group; /* if it is there */
	bool has_ring;
	ServedRing ring;
	WaitFor wait_for;
};

/*
 * Find them, and wait for what may happen to them from now on: what is found is found again when it was not waited for before. Paused: the
 * place says so, and waits for events only.
 */
void consumer_enter(const Consumer *consumer, ConsumerPlace *place);

inline bool
consumer_may_take(const ConsumerPlace *place)
{
	return place->find != ConsumerFind::no_queue && place->find != ConsumerFind::running && !place->queue.paused &&
		   !place->group.paused;
}

/* When a consumer that waits has to look again although nothing has happened: a group that expires is in use by its looks alone. */
inline core::hotlist::Micros
consumer_look_due(const ConsumerPlace *place)
{
	return place->group.expires > 0 ? hotlist_now() + USECS_PER_MINUTE : core::hotlist::never;
}

/* Look for work of one that may take some. Walks for a ring that owes that. */
WaitLook consumer_look(const Consumer *consumer, const ConsumerPlace *place);

} // namespace queen

#endif
