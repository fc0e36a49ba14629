/*
 * retries.h: the redeliveries of one priority that are due. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_RETRIES_H
#define QUEEN_WORKQUEUE_TAKE_RETRIES_H

#include "workqueue/take/take_state.h"

namespace queen
{

struct DueRetries
{
	MarkedScan marked;
	Snapshot snapshot;	  /* that found them; null if the mark showed that none is due */
	int64 left;			  /* the first visible_at that the scan has left */
	bool are_partly_read; /* more may be due than the rotation has been given */
};

/* Take them or, if keys take turns, hand them to the rotation. retries_end must follow. */
void retries_begin(Take *take, DueRetries *retries, KeyRotation *rotation);

/*
 * Take those of the key whose turn it is, and the new messages to which they yield, until the call has most. refused: the
 * key is at its limit. Returns the order from which the key may still have new messages.
 */
int64 retries_take_turn(Take *take, const DueRetries *retries, KeyRotation *rotation, int64 most, bool refused);

/* If the call has taken nothing, find out when the next one is due. */
void retries_look_ahead(Take *take, const DueRetries *retries);

void retries_end(const DueRetries *retries);

} // namespace queen

#endif
