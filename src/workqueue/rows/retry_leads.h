/*
 * retry_leads.h: how far the redeliveries of a key and priority are ahead of its new jobs. See take/README.md.
 *
 * Leads are not rolled back, since a consumer has had its turn either way. They live in shared memory of fixed size, or
 * without preloading in each session. Never raises.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_RETRY_LEADS_H
#define QUEEN_WORKQUEUE_ROWS_RETRY_LEADS_H

#include "workqueue/rows/message_rows.h"

namespace queen
{

inline constexpr int32 max_retry_lead = 10;

/* Called once by scan_marks_init. */
void retry_leads_init();

/* The lead of the row's key. One that may have been forgotten starts at guess. */
int32 retry_lead(Oid install_id, const MessageRow *row, int32 guess);

/* Change it, within 0 and the maximum. Before a rise, call retry_lead. */
void retry_lead_add(Oid install_id, const MessageRow *row, int32 change);

} // namespace queen

#endif
