/*
 * placeholders.h: processes that do nothing but keep worker slots for sleeping databases. For the launcher; all raise.
 */
#ifndef QUEEN_BGWORKER_PLACEHOLDERS_H
#define QUEEN_BGWORKER_PLACEHOLDERS_H

#include "server/pg.h"

namespace queen
{

/* One for timers, and one for handlers. */
inline constexpr int max_placeholders = 2;

/* Start or stop placeholders. Returns false if slots are lacking for that many. */
bool placeholders_keep(int wanted);

/* As RegisterDynamicBackgroundWorker, but a placeholder gives up its slot if no other is free. The handle is kept. */
bool placeholders_register(BackgroundWorker *worker, BackgroundWorkerHandle **handle);

} // namespace queen

#endif
