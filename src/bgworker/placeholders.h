/*
 * placeholders.h: processes that do nothing but keep worker slots for sleeping databases. All functions raise.
 */
#ifndef QUEEN_BGWORKER_PLACEHOLDERS_H
#define QUEEN_BGWORKER_PLACEHOLDERS_H

#include "server/pg.h"

namespace queen
{

/* One for timers, and one for handlers. */
inline constexpr int max_placeholders = 2;

/* Called once by launcher_init. Keeps the slots on a standby, for its promotion. */
void placeholders_init();

/* Start or stop placeholders. Returns false if slots are lacking for that many. */
bool placeholders_keep(int wanted);

/* As RegisterDynamicBackgroundWorker, but a placeholder gives up its slot if no other is free. The handle is kept. */
bool placeholders_register(BackgroundWorker *worker, BackgroundWorkerHandle **handle);

} // namespace queen

#endif
