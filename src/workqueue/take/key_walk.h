/*
 * key_walk.h: one pass over the index of keys, which serves the turns of many keys that have few messages each.
 *
 * Keys take turns in the order of that index, so the next key's entries tend to follow on the same page, while a scan of
 * its own would descend from the root. A walk that has to start over too often gives up. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_KEY_WALK_H
#define QUEEN_WORKQUEUE_TAKE_KEY_WALK_H

#include "workqueue/rows/message_rows.h"

namespace queen
{

/* The caller sets the first three members, and the rest to zero. */
struct KeyWalk
{
	const MessageTable *messages; /* null: there is no walk, or it has given up */
	int64 log_id;
	int16 priority;

	IndexScan scan;
	int64 tick;	 /* the ledger's ticket that precedes the scan's snapshot */
	int64 floor; /* no message of this key or a later one has been passed, except below its mark */
	int64 key;	 /* of the current entry; at the end, greater than any */
	int64 order;
	bool fetched; /* its message is in the scan's slot */
	int seeks;
	int starts;
};

/*
 * Go to the first entry at or after this key and order. Returns false if a scan of its own is cheaper. tick is a ticket
 * that the caller has just taken; what it learns from the walk holds only for walk->tick.
 */
bool key_walk_seek(KeyWalk *walk, int64 key, int64 from, int64 tick);

/* Pass dead entries, and fetch the first message with a key up to last into walk->scan.slot. False if there is none. */
bool key_walk_fetch(KeyWalk *walk, int64 last);

/* Pass the message that was fetched. */
void key_walk_pass(KeyWalk *walk);

void key_walk_close(KeyWalk *walk);

} // namespace queen

#endif
