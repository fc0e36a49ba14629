/*
 * launcher.h: the one process that starts all others.
 */
#ifndef QUEEN_BGWORKER_LAUNCHER_H
#define QUEEN_BGWORKER_LAUNCHER_H

namespace queen
{

/* Called once by _PG_init. Registers the launcher if queen is preloaded, except in a binary upgrade. */
void launcher_init();

} // namespace queen

#endif
