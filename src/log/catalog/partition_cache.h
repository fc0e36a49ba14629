/*
 * partition_cache.h: a backend's fixed-size cache of partition names, since the hot-list has only their ids.
 *
 * Ids are never reused and names never change, so an entry is valid until its partition is deleted, which calls
 * invalidate_names.
 */
#ifndef QUEEN_LOG_CATALOG_PARTITION_CACHE_H
#define QUEEN_LOG_CATALOG_PARTITION_CACHE_H

#include "server/pg.h"

namespace queen
{

/* Returns the name, valid until the next call of either function, or null. */
const char *partition_cache_find(Oid install_id, int64 partition_id);

/* Cache the name of a committed partition. generation is names_generation() from before its row was read. */
void partition_cache_put(Oid install_id, int64 partition_id, const char *name, uint64 generation);

} // namespace queen

#endif
