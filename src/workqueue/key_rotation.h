/*
 * key_rotation.h: choosing the key whose turn it is, among the new messages of one priority. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_KEY_ROTATION_H
#define QUEEN_WORKQUEUE_KEY_ROTATION_H

#include "limits/admission.h"
#include "workqueue/message_rows.h"

namespace queen
{

/* The state of one call. */
struct KeyRotation
{
	struct Visited
	{
		int64 key;
		int64 left = core::mark_bottom;
	};

	MessageTable *messages;
	const Admission *admission;
	MarkedScan any;				/* its mark says whether any message has a key */
	bool takes;					/* false: the call only looks, and uses up no turn */
	bool by_index;				/* the ledger does not know all keys */
	LocalHash<Visited> visited; /* by_index: replaces the ledger's marks */
	bool lapping;				/* the last turn delivered nothing */
	int64 lap_start;			/* the first key of that run of turns */
	bool no_keys;				/* no message with a key is left */
	ledger::Turn turn;
};

/* Returns false if no message has a key. Otherwise key_rotation_close must follow. */
bool key_rotation_open(KeyRotation *rotation, MessageTable *messages, const Admission *admission, int16 priority,
					   bool takes);

/* Set rotation->turn. Returns false when all keys have had a turn since the last delivery. */
bool key_rotation_next(KeyRotation *rotation);

/* End the turn, whose scan has left no message of the key below this order. */
void key_rotation_end(KeyRotation *rotation, bool delivered, int64 left);

/* refused: the last turn met a limit of the whole queue before it could deliver. */
void key_rotation_close(KeyRotation *rotation, bool refused);

} // namespace queen

#endif
