/*
 * handover.h: what a worker takes over when it starts, and leaves on its database's agenda when it exits.
 *
 * Runs in workers. Only handover_begin raises.
 */
#ifndef QUEEN_BGWORKER_HANDOVER_H
#define QUEEN_BGWORKER_HANDOVER_H

#include "server/processes/agenda.h"

namespace queen
{

/* Take over the work that is due. If the process exits without handover_end, all of it is due again. */
void handover_begin(WorkerKind kind);

/* A keeper does the pulse's tasks while there is no pulse. Returns true if that begins now. */
bool handover_stand_in();

/* Bracket a task of the pulse. Returns false if it is another process's. */
bool handover_enter_task();
void handover_leave_task();

/* Does the attendant owe notifications that wait for queen.wake_interval? A successor would start over. */
bool handover_is_notifying();

/* What a worker has not done when its turn ends. */
struct Leftovers
{
	bool is_busy;			/* some of its own tasks are due */
	bool is_troubled;		/* one of them has failed or was deferred */
	bool pulse_is_troubled; /* likewise, a task of the pulse */
};
void handover_end(Leftovers left);

} // namespace queen

#endif
