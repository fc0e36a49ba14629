/*
 * launcher.h: the one process that starts all others.
 */
#ifndef QUEEN_BGWORKER_LAUNCHER_H
#define QUEEN_BGWORKER_LAUNCHER_H

#include "server/pg.h"

namespace queen
{

/* Called once by _PG_init. Registers the launcher if queen is preloaded, except in a binary upgrade. */
void launcher_init();

/* A process that runs queen_KIND_main, once recovery has ended, and that the postmaster does not restart. */
BackgroundWorker launcher_describe(const char *kind);

} // namespace queen

#endif
