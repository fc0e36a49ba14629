/*
 * turns.h: serving the keys of one priority in the order that key_rotation chooses. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_TURNS_H
#define QUEEN_WORKQUEUE_TAKE_TURNS_H

#include "workqueue/take/retries.h"

namespace queen
{

/* For patience, see key_rotation_open. turns_end must follow. */
void turns_begin(Take *take, KeyRotation *rotation, int16 priority, int64 patience);

/* Take messages of each key in turn, its retries first. Those without a key count as one more key. */
void turns_take(Take *take, KeyRotation *rotation, const DueRetries *retries);

/* Notes in take->unsearched whether keys were skipped. */
void turns_end(Take *take, KeyRotation *rotation);

} // namespace queen

#endif
