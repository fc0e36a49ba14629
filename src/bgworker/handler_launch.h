/*
 * handler_launch.h: the launcher's dealings with the processes of handlers. core/handler_turns has the policy. Raises.
 */
#ifndef QUEEN_BGWORKER_HANDLER_LAUNCH_H
#define QUEEN_BGWORKER_HANDLER_LAUNCH_H

#include "server/processes/agenda.h"

namespace queen
{

struct HandlerPlan
{
	int room;	   /* the budget, as far as the server has slots for it */
	int taken;	   /* by handlers */
	Agenda *next;  /* the database whose request is to be met, or null */
	bool is_spare; /* by the spare process */
	core::Micros again;
};

/* Ask the processes to leave that must, and choose the next to start. */
HandlerPlan handler_launch_plan(std::span<const core::TurnDatabase> databases, int room, int own_processes,
								core::Micros now);

/* Returns false if the server has no free slot. The caller holds the lock of evict.h. */
bool handler_launch(const HandlerPlan &plan, BackgroundWorker worker);

} // namespace queen

#endif
