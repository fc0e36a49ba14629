/*
 * wal_room.h: keeping WAL within the files that it has, while its disk is full. See src/upkeep/space.README.md.
 */
#ifndef QUEEN_SERVER_TABLES_WAL_ROOM_H
#define QUEEN_SERVER_TABLES_WAL_ROOM_H

#include "server/pg.h"

namespace queen
{

/*
 * A segment that has no file yet must fit with so much to spare. Tables grow into that space too, so writers stop while
 * it still fits: the current one may be nearly full, and even readers write WAL.
 */
inline constexpr int64 wal_room_margin = 2 * 1024 * 1024;

/*
 * Is there room for another segment of WAL, if its disk has so many free bytes? Requests a checkpoint once half of the
 * room is used, without waiting for it. Not for standbys.
 */
bool wal_room_keep(int64 free, bool may_checkpoint);

/* Request a checkpoint even if no WAL was written since the last: a slot or the archiver may have let go of some. */
void wal_room_recycle();

} // namespace queen

#endif
