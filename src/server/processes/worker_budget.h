/*
 * worker_budget.h: how many background processes the settings allow. Never raises.
 */
#ifndef QUEEN_SERVER_PROCESSES_WORKER_BUDGET_H
#define QUEEN_SERVER_PROCESSES_WORKER_BUDGET_H

#include "core/handler_turns.h"
#include "server/settings.h"

namespace queen
{

/* The most processes that queen may have, the launcher included. */
inline int
worker_budget()
{
	return Max(setting_max_workers < 0 ? max_worker_processes / 2 : Min(setting_max_workers, max_worker_processes), 2);
}

inline bool
worker_budget_allows_handlers()
{
	return core::handler_turns_limit(worker_budget() - 1, setting_max_handler_workers) > 0;
}

} // namespace queen

#endif
