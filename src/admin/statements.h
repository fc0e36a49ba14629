/*
 * statements.h: hooks on the server's own statements that destroy or publish the extension's tables.
 */
#ifndef QUEEN_ADMIN_STATEMENTS_H
#define QUEEN_ADMIN_STATEMENTS_H

namespace queen
{

/* Called once by _PG_init. */
void statements_init();

} // namespace queen

#endif
