/*
 * table_changes.h: keeping captures right through the statements that alter, create and drop tables.
 */
#ifndef QUEEN_CAPTURE_TABLE_CHANGES_H
#define QUEEN_CAPTURE_TABLE_CHANGES_H

namespace queen
{

/* Called once by _PG_init. */
void table_changes_init();

} // namespace queen

#endif
