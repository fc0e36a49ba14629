/*
 * process.h: the life of a worker of one database.
 */
#ifndef QUEEN_BGWORKER_PROCESS_H
#define QUEEN_BGWORKER_PROCESS_H

#include "bgworker/loop.h"

namespace queen
{

/* A worker's main function: claim its record, connect, check for the extension, run the tasks. */
[[noreturn]] void worker_main(WorkerKind kind, std::span<const Task> tasks);

/* Tasks of the pulse, which the keeper has too. */
core::Micros pulse_tick(core::Micros now);
core::Micros pulse_fire(core::Micros now);

/* The keeper's task that has the compactor started when there is space to return. */
bool compactor_has_news();
core::Micros compactor_plan(core::Micros now);

} // namespace queen

/* Entry points for the postmaster. */
extern "C"
{
extern PGDLLEXPORT void queen_launcher_main(Datum arg);
extern PGDLLEXPORT void queen_keeper_main(Datum arg);
extern PGDLLEXPORT void queen_pulse_main(Datum arg);
extern PGDLLEXPORT void queen_compactor_main(Datum arg);
extern PGDLLEXPORT void queen_placeholder_main(Datum arg);
extern PGDLLEXPORT void queen_recovery_main(Datum arg);
extern PGDLLEXPORT void queen_overdue_main(Datum arg);
}

#endif
