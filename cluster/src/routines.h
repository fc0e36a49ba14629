/*
 * routines.h: the frequent functions of queen, whose calls travel packed (wire.h).
 *
 * A request has: the routine's name; the proxy's time and byte order; the four arguments of queen_node.enter; whether
 * the node may create the queue; the application_name; the routine's arguments. A reply has the SQLSTATE as a number,
 * and then message, detail and hint, or, after 0, the number of columns and the rows. Many rows come in several replies.
 */
#ifndef QUEEN_CLUSTER_ROUTINES_H
#define QUEEN_CLUSTER_ROUTINES_H

#include "server/pg.h"

namespace queen::cluster
{

enum class Action
{
	push,
	schedule, /* a timer can be for either kind of queue */
	enqueue,
	pop,
	dequeue,
	dequeue_any,
	answer, /* takes a lease or a receipt */
	answer_many,
};

/*
 * A proxy takes 55000 to mean that a node is out of date, and turns to another. So a node sends this code instead if
 * queen's function itself has refused the call. Users never see it: node_call() restores 55000.
 */
inline constexpr int errcode_refusal = MAKE_SQLSTATE('Q', 'N', '0', '5', '5');

inline constexpr int no_argument = -1;

struct Routine
{
	const char *name;
	Action action;
	int by = no_argument;	/* the argument with the partition, or with the leases or receipts */
	int wait = no_argument; /* the proxy waits, not the node */
	uint32 pinning = 0;		/* a bit for each argument that sends a job to the node of its queue */
	uint32 intricate = 0;	/* a bit for each argument that only the route in SQL can handle */
};

template <typename... Numbers>
constexpr uint32
argument_bits(Numbers... numbers)
{
	return ((1U << numbers) | ...);
}

inline constexpr int pop_group = 1;
inline constexpr int pop_auto_ack = 6;
inline constexpr int pop_ack = 8;

inline constexpr Routine routines[] = {
	{"push", Action::push, 2},
	{"push_batch", Action::push, 2},
	{"push_bytes", Action::push, 2},
	{.name = "push_many", .action = Action::push, .by = 6, .intricate = argument_bits(2)},
	{"schedule", Action::schedule},
	{"schedule_bytes", Action::schedule},
	{"declare_cron", Action::schedule},
	{.name = "enqueue", .action = Action::enqueue, .pinning = argument_bits(6, 7, 8), .intricate = argument_bits(4, 5)},
	{.name = "enqueue_bytes",
	 .action = Action::enqueue,
	 .pinning = argument_bits(6, 7, 8),
	 .intricate = argument_bits(4, 5)},
	{.name = "enqueue_batch", .action = Action::enqueue, .pinning = argument_bits(4, 5, 6)},
	{.name = "enqueue_array", .action = Action::enqueue, .pinning = argument_bits(2, 3, 4, 6, 9, 10)},
	{"enqueue_many", Action::enqueue},
	{"pop", Action::pop, 3, 7},
	{"pop_many", Action::pop, 3, 7},
	{.name = "dequeue", .action = Action::dequeue, .wait = 3},
	{.name = "dequeue_many", .action = Action::dequeue, .wait = 3, .intricate = argument_bits(4, 5, 6)},
	{.name = "dequeue_any", .action = Action::dequeue_any, .wait = 3},
	{"ack", Action::answer, 0},
	{"ack_all", Action::answer_many, 0},
	{"nack", Action::answer, 0},
	{"extend", Action::answer, 0},
	{"extend_all", Action::answer_many, 0},
	{"release", Action::answer, 0},
	{"release_all", Action::answer_many, 0},
	{"change_visibility", Action::answer, 1},
	{"complete", Action::answer, 1},
	{"complete_batch", Action::answer_many, 1},
	{"fail", Action::answer, 1},
	{"postpone", Action::answer, 1},
	{"requeue", Action::answer, 1},
	{"requeue_batch", Action::answer_many, 1},
	{"retry", Action::answer, 1},
};

/* Null if it is not one of them. */
inline const Routine *
routine_find(const char *name)
{
	for (const Routine &routine : routines)
		if (strcmp(routine.name, name) == 0)
			return &routine;
	return nullptr;
}

inline bool
routine_adds(const Routine *routine)
{
	return routine->action <= Action::enqueue;
}

inline bool
routine_takes(const Routine *routine)
{
	return routine->wait != no_argument;
}

} // namespace queen::cluster

#endif
