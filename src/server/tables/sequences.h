/*
 * sequences.h: values of the extension's own sequences, without changing the session's lastval().
 */
#ifndef QUEEN_SERVER_TABLES_SEQUENCES_H
#define QUEEN_SERVER_TABLES_SEQUENCES_H

#include "server/pg.h"

namespace queen
{

/* Like nextval(), but leaves lastval() and currval() alone and ignores CACHE. Raises 2200H when exhausted. */
int64 sequence_next(Oid sequence);

/* The sequence's last_value. */
int64 sequence_last(Oid sequence);

} // namespace queen

#endif
