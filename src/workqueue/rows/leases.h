/*
 * leases.h: the leases of a work queue, as its limits see them. Messages are identified by their order. All raise.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_LEASES_H
#define QUEEN_WORKQUEUE_ROWS_LEASES_H

#include "limits/leases.h"

namespace queen
{

/* The ReadLeases of work queues. */
void read_work_leases(LeaseSearch *search);

} // namespace queen

#endif
