/*
 * write_delivery.h: writing the row of a delivered job in the cheapest way. See README.md. Raises.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_WRITE_DELIVERY_H
#define QUEEN_WORKQUEUE_TAKE_WRITE_DELIVERY_H

#include "workqueue/take/take_state.h"

namespace queen
{

/* Replace before, which is in the slot, with row. Returns false at once if another transaction has locked or changed it. */
bool write_delivery(Take *take, TupleTableSlot *slot, const MessageRow *before, MessageRow *row);

} // namespace queen

#endif
