/*
 * table_changes.h: keeping captures right through the statements that alter, create and drop tables.
 */
#ifndef QUEEN_CAPTURE_TABLE_CHANGES_H
#define QUEEN_CAPTURE_TABLE_CHANGES_H

#include "capture/change.h"

namespace queen
{

/* Called once by _PG_init. */
void table_changes_init();

/* ---- alter_table.cpp: what ALTER TABLE means for captures, beyond their shapes. Both functions raise ---- */

/* Takes the statement's lock, and may add commands to it. */
void before_alter(Change *change, AlterTableStmt *statement);
void after_alter(const Change &change);

} // namespace queen

#endif
