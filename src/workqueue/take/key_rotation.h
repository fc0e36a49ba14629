/*
 * key_rotation.h: choosing the key whose turn it is, among the messages of one priority. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_KEY_ROTATION_H
#define QUEEN_WORKQUEUE_TAKE_KEY_ROTATION_H

#include "limits/admission.h"
#include "workqueue/take/key_walk.h"

namespace queen
{

/* A redelivery that is due, and waits for its key's turn. */
struct Retry
{
	int64 key;
	ItemPointerData tid; /* invalid once it has had its turn */
};

/* The state of one call. */
struct KeyRotation
{
	struct Visited
	{
		int64 key;
		int64 left = core::mark_bottom;
	};

	MessageTable *messages;
	Admission *admission;
	MarkedScan any;			   /* its mark says whether any new message has a key */
	bool has_keys;			   /* one may */
	bool takes;				   /* false: the call only looks, and uses up no turn */
	LocalArray<Retry> retries; /* the caller adds these before the first turn, sorted by key */

	bool by_index;				/* there is no ledger to ask */
	LocalHash<Visited> visited; /* by_index: replaces the ledger's marks */
	IndexScan keys;				/* opened by the first lookup */
	KeyWalk walk;				/* a caller that wants many turns may set it up before the first */

	bool searching;	 /* patience comes from the caller, not from the lane */
	int64 patience;	 /* for keys that had to be looked up and are at a limit; without any, gaps are skipped */
	int64 vain;		 /* the number of those */
	int64 delivered; /* turns that did */
	bool skipped;	 /* a gap was, so there may be more to find */

	bool lapping;	 /* the last turn delivered nothing */
	int64 lap_start; /* the first key of that run of turns */
	bool no_keys;	 /* no new message with a key is left */

	ledger::Turn turn; /* from is mark_nothing if the key has only retries */
	bool listed;	   /* the ledger has the turn's key */
	bool looked_up;	   /* it was found in a gap */
	bool new_entry;	   /* and was listed only then */
	bool is_stale;	   /* see key_rotation_is_stale */
};

/*
 * key_rotation_close must follow. With patience, so many keys at a limit may be looked up. Otherwise the rotation looks up
 * about as many of them as the queue has delivered messages, so that they do not slow the others.
 */
void key_rotation_open(KeyRotation *rotation, MessageTable *messages, Admission *admission, int16 priority, bool takes,
					   int64 patience = 0);

/* Are there keys to take turns, with new messages or with retries? */
inline bool
key_rotation_is_needed(const KeyRotation *rotation)
{
	return rotation->has_keys || rotation->retries.count > 0;
}

/* Set rotation->turn. Returns false when all keys have had a turn since the last delivery. */
bool key_rotation_next(KeyRotation *rotation);

/* Put rotation->walk at the turn's first message, and give the turn its ticket. False if the key needs its own scan. */
bool key_rotation_walk(KeyRotation *rotation);

/* The first of the retries whose key is this one or a later one. */
Retry *key_rotation_retries(const KeyRotation *rotation, int64 key);

/* Has a message of the turn's key returned to a place before this order? The key then gets another turn. */
bool key_rotation_is_stale(KeyRotation *rotation, int64 order);

/* End the turn, whose scan has left no new message of the key below this order. refused: by a limit of the key. */
void key_rotation_end(KeyRotation *rotation, bool delivered, int64 left, bool refused);

/* refused: the last turn met a limit of the whole queue before it could deliver. */
void key_rotation_close(KeyRotation *rotation, bool refused);

} // namespace queen

#endif
