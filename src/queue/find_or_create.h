/*
 * find_or_create.h: before creating a queue, partition or group, find out whether another transaction is doing so.
 *
 * Callers loop: find the row; if there is none, look here; if it is absent, insert it unless it exists; find it again.
 */
#ifndef QUEEN_QUEUE_FIND_OR_CREATE_H
#define QUEEN_QUEUE_FIND_OR_CREATE_H

#include "server/tables/table_access.h"

namespace queen
{

enum class Creation
{
	absent,	   /* no transaction has inserted the name */
	running,   /* one that is still running has */
	committed, /* a newer snapshot shows the row */
};

/*
 * Look for (parent, name) in a unique index. With wait, never returns running, but waits up to queen.flush_timeout
 * (QN002). what is the kind of object, for that error.
 */
Creation look_for_creation(Relation table, Relation index, IndexKey parent, Name name, bool wait, const char *what);

} // namespace queen

#endif
