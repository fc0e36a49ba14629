/*
 * recovery.h: what the log says around a recovery to a point in time, after which the workers could repeat what was undone.
 */
#ifndef QUEEN_BGWORKER_RECOVERY_H
#define QUEEN_BGWORKER_RECOVERY_H

#include "server/pg.h"

namespace queen
{

/* Called once by launcher_init. Has a warning logged during such a recovery. */
void recovery_init();

/* True once after such a recovery. For the launcher. */
bool recovery_take_news();

/* Log what is overdue in a database, and wait for that. Raises. */
void recovery_log_overdue(Oid database);

} // namespace queen

#endif
