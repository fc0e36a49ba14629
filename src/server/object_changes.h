/*
 * object_changes.h: hearing of objects that are created, altered, truncated or dropped.
 *
 * The server calls its hook for each function of each query, too, so all listeners share one that filters those out.
 */
#ifndef QUEEN_SERVER_OBJECT_CHANGES_H
#define QUEEN_SERVER_OBJECT_CHANGES_H

#include "server/pg.h"

namespace queen
{

using ObjectListener = void (*)(ObjectAccessType access, Oid class_id, Oid object_id);

/* Only during _PG_init. Listeners are called in this order, and may raise. */
void object_changes_listen(ObjectListener listener, bool hears_alter = false);

} // namespace queen

#endif
