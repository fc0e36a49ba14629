/*
 * space.h: returning the disk space that a backlog has left unused. See space.README.md.
 */
#ifndef QUEEN_UPKEEP_SPACE_H
#define QUEEN_UPKEEP_SPACE_H

#include "server/pg.h"

namespace queen
{

/* Called once by _PG_init, before settings_init. */
void space_init();

/*
 * When to ask again. A time that has passed means that space_reclaim should run, and DT_NOEND that nothing will be due
 * until the tables are written. Also maintains the reserve file. Call it in a transaction with the extension locked.
 * Raises, but waits for no lock.
 */
TimestampTz space_work_due();

/* Should space_work_due be called at once, because a write has met a full disk? Never raises. */
bool space_is_urgent();

/*
 * Do what is due. Call it in a background worker, outside a transaction. It may take minutes, and may be terminated at
 * any time. The error of one table is logged, and does not stop the others. A cancel is raised.
 */
void space_reclaim();

} // namespace queen

#endif
