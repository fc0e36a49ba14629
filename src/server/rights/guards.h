/*
 * guards.h: where a call may run. All of these raise.
 */
#ifndef QUEEN_SERVER_RIGHTS_GUARDS_H
#define QUEEN_SERVER_RIGHTS_GUARDS_H

#include "server/pg.h"

namespace queen
{

/*
 * Refuse a call that writes where the transaction may not: read-only (25006), on a standby (25006), in a parallel
 * operation (25000), inside a security-restricted operation such as an index expression run by VACUUM (42501), unless a
 * subscription applies changes, or a second time for a held cursor (55000).
 * Direct table access checks none of these by itself.
 *   function: the SQL name, as "queen.push()"
 */
void guard_push(const char *function);

/* guard_push for any other write. The transaction can no longer be prepared, and blocks DROP EXTENSION. */
void guard_write(const char *function);

/*
 * guard_write for calls that take messages: also refuses isolation levels above READ COMMITTED (25000). enders names
 * the functions that end a delivery, for the hint.
 */
void guard_take(const char *function, const char *enders = "queen.ack() and queen.nack()");

/*
 * Refuse a procedure that commits (2D000) where it would commit its caller's work: in a transaction block, a function
 * or a savepoint, or after other statements of a pipeline.
 */
void guard_procedure(FunctionCallInfo fcinfo, const char *procedure, const char *hint);

} // namespace queen

#endif
