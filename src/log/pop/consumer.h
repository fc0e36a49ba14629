/*
 * consumer.h: finding a consumer's queue and group, testing for work without taking it, and choosing what to wait for.
 *
 * Raises. Locks: those of the tables, and of subscribing a group (groups.h).
 */
#ifndef QUEEN_LOG_POP_CONSUMER_H
#define QUEEN_LOG_POP_CONSUMER_H

#include "hotlist/xact_notes.h"
#include "log/catalog/groups.h"
#include "log/pop/claim.h"
#include "queue/queues.h"
#include "wakeup/waiting.h"

namespace queen
{

/* The names that a consumer gave. */
struct Consumer
{
	Name queue;
	Name group;
	const Name *partition;	 /* the only one, or null */
	bool takes;				 /* it pops: a log's first group is subscribed, and a work queue is an error */
	const char *kind_hint;	 /* of that error */
	const pg_uuid_t *tenant; /* null: the session's */
};

enum class ConsumerFind
{
	no_queue,
	running, /* another transaction subscribes the group */
	there,
	/* only without Consumer.takes: */
	no_group,	/* group says what a first pop would subscribe */
	work_queue, /* without groups */
};

/* What a consumer found, and what it waits for. */
struct ConsumerState
{
	ConsumerFind find;
	QueueRow queue;		 /* valid unless find is no_queue */
	GroupRow group;		 /* the stored row if find is there */
	Admission admission; /* open only if find is there */
	bool at_limit;
	bool has_ring;
	ServedRing ring;
	WaitFor wait_for;
};

/* Find the queue and group, and check their limits. */
void consumer_find(const Consumer *consumer, ConsumerState *state);

/*
 * Find the queue and group, and register for their news. After each new registration they are looked up again, so that
 * no change is missed. A paused consumer waits for the queue's events only.
 */
void consumer_enter(const Consumer *consumer, ConsumerState *state);

inline bool
consumer_may_take(const ConsumerState *state)
{
	return state->find != ConsumerFind::no_queue && state->find != ConsumerFind::running && !state->queue.paused &&
		   !state->group.paused && !state->at_limit;
}

/*
 * Count the sleep of a waiting consumer, until its deadline or its next look, as activity of its group. Returns when it
 * must look again even without news: to renew that, or for a limit.
 */
core::hotlist::Micros consumer_will_sleep(const ConsumerState *state, core::hotlist::Micros deadline);

/* Test for work, given consumer_may_take. Walks if the ring owes a walk. */
WaitLook consumer_look(const Consumer *consumer, const ConsumerState *state);

} // namespace queen

#endif
