/*
 * storage.h: the form in which a table of jobs or timers stores their content. Columns count from 0. Both raise.
 */
#ifndef QUEEN_MESSAGE_STORAGE_H
#define QUEEN_MESSAGE_STORAGE_H

#include "server/pg.h"

namespace queen
{

/* Have users added a trigger, constraint, column or index that may read it? Then JSON must not stay text. */
bool column_has_readers(Relation table, int column);

/* The server compresses nothing in a row of less than about this size. */
inline constexpr Size max_medium_content = BLCKSZ / 4;

/*
 * Each change of a job copies its row, so content of medium size is worth compressing if the column has lz4. Returns the
 * content itself, or a copy in the current memory context.
 */
Datum compress_if_medium(Relation table, int column, Datum content);

} // namespace queen

#endif
