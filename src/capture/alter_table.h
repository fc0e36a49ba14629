/*
 * alter_table.h: what ALTER TABLE means for captures, beyond their shapes. Both functions raise.
 */
#ifndef QUEEN_CAPTURE_ALTER_TABLE_H
#define QUEEN_CAPTURE_ALTER_TABLE_H

#include "capture/change.h"

namespace queen
{

/* Takes the statement's lock, and may add commands to it. */
void before_alter(Change *change, AlterTableStmt *statement);
void after_alter(const Change &change);

} // namespace queen

#endif
