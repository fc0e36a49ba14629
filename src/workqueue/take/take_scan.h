/*
 * take_scan.h: one scan of an index, from its mark on, which takes the rows that it finds. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_TAKE_TAKE_SCAN_H
#define QUEEN_WORKQUEUE_TAKE_TAKE_SCAN_H

#include "workqueue/take/take_state.h"

namespace queen
{

static_assert(core::mark_nothing == DT_NOEND && core::mark_bottom == DT_NOBEGIN);

/* Would a scan from this key find nothing to take? */
inline bool
mark_is_idle(TimestampTz now, MarkedIndex index, int64 from)
{
	return from == core::mark_nothing || (index == MarkedIndex::in_flight && from > now);
}

/* Do the marks show that there is no work? If so, sets *until as in TakeResult. Opens no table. */
bool take_marks_show_none(Oid install_id, int64 log_id, TimestampTz *until);

struct TakeScanOptions
{
	int64 last = core::mark_nothing;	/* it ends after this key */
	int64 most = max_dequeue_messages;	/* or when the call has so many messages */
	Snapshot snapshot = nullptr;		/* taken after the ticket; null: a new one */
	const KeyRotation *turn = nullptr;	/* whose turn it is, in the scan of a single key */
	TimestampTz enqueued_by = DT_NOEND; /* it ends before a younger message */
};

/* Take messages from marked->from on, and raise the mark. Returns the first key that is left. */
int64 take_scan(Take *take, MarkedScan *marked, const TakeScanOptions &options = {});

/* Take new messages of one priority that have no key. */
void take_keyless(Take *take, int16 priority, const TakeScanOptions &options = {});

/* If calls have skipped a message too often, try it, whatever its priority. */
void take_passed_by(Take *take);

/* If the call has found only messages that keep rolling back, try the one that has waited longest. */
void take_last_resort(Take *take);

} // namespace queen

#endif
