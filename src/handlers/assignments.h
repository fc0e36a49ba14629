/*
 * assignments.h: the handlers that a background process serves, and which of them is next. All functions raise.
 */
#ifndef QUEEN_HANDLERS_ASSIGNMENTS_H
#define QUEEN_HANDLERS_ASSIGNMENTS_H

#include "consumer/queue_set.h"
#include "handlers/round.h"

namespace queen
{

/* It has the index of its member. */
struct Assignment
{
	HandlerRun run;
	const char *activity;
	bool is_due;
	bool has_run;
	core::Micros held_until; /* its queue is not followed until then; 0: it is */
	int64 vain_waits;		 /* in a row, after which nothing could be taken */
	int wary_turns;			 /* the next so many are expected to be long */
};

struct Assignments
{
	QueueSet *set;
	LocalArray<Assignment> items; /* in the memory of the set */
	uint64 version;				  /* of the handlers, before they were read */
	int next;
	bool has_waited_in_vain;
	core::Micros looked_at;
	core::Micros worked_at;
	core::Micros busy_since; /* 0: it rests */
	core::Micros turn_began_at;
	int64 last_pause;
	SharedFlush flush; /* the caller settles it at the end */
};

bool handler_must_leave();

/* If the server has asked for that. Call it outside a transaction. */
void handler_reload_settings();

/* Those of this process's role and tenant. The one for which it was started comes first. */
void assignments_read(Assignments *all);

/* Wait until one has messages, and take it up. Returns null if none comes, or the process must leave. */
Assignment *assignments_next(Assignments *all);

void assignments_note_end(Assignments *all, Assignment *assignment, RoundEnd end);

} // namespace queen

#endif
