/*
 * statements.h: hooks on the server's own statements that destroy or publish the extension's tables.
 */
#ifndef QUEEN_ADMIN_STATEMENTS_H
#define QUEEN_ADMIN_STATEMENTS_H

#include "server/pg.h"

namespace queen
{

/* Called once by _PG_init. */
void statements_init();

/*
 * older_dumps.cpp: GRANT and REVOKE in the dumps of versions 1.0 to 1.4, which name functions as they were then.
 */

/*
 * Returns the statement to run in place of this one, or null to skip it. Outside a restore, that is the same one. The
 * grantees of an internal function get USAGE on its schema, if they have it on the schema queen. Raises.
 */
PlannedStmt *older_dump_translate(PlannedStmt *planned);

} // namespace queen

#endif
