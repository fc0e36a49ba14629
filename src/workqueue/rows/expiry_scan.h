/*
 * expiry_scan.h: finding the messages of all queues that have expired. See README.md.
 *
 * A message with the default time to live has no entry in the index on expires_at. Its id says when it was enqueued, so
 * the primary key is in the order of expiry. Scans raise.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_EXPIRY_SCAN_H
#define QUEEN_WORKQUEUE_ROWS_EXPIRY_SCAN_H

#include "workqueue/rows/message_rows.h"

namespace queen
{

/* A row with expires_by_id expires at the due time of its id, or up to so much later. */
inline constexpr int64 id_expiry_slack = USECS_PER_SEC;

/* The time in an id plus the default time to live. */
TimestampTz id_due_time(const core::Uuid &id);

/* The least id with at least this due time, rounded down to a millisecond. */
core::Uuid first_id_due_at(TimestampTz due);

/* The mark of the scans by id: no row with expires_by_id has an earlier due time. */
inline MarkKey
id_expiry_mark(Oid install_id)
{
	return {install_id, 0, 1, MarkedIndex::expiry};
}

/* Keep a new row out of the index on expires_at, if it can be found without. Its id and its times must be set. */
void message_spare_expiry_entry(MessageRow *row);

inline bool
message_expires_by_id(const MessageRow *row)
{
	return !row->nulls[message_col_expires_by_id] && DatumGetBool(row->values[message_col_expires_by_id]);
}

/* Like index_scan_open, for the index on expires_at. */
void expiry_index_scan_open(IndexScan *scan, const MessageTable *messages, Snapshot snapshot);

/* Start a scan of the primary key at an id, up to a due time. It also returns rows without expires_by_id. */
void expiry_id_scan_start(IndexScan *scan, const core::Uuid *from, TimestampTz until);

/* The messages with from <= expires_at <= until, in no order. until must not be in the future. */
struct ExpiredScan
{
	const MessageTable *messages;
	TimestampTz from;
	TimestampTz until;
	bool by_id; /* it has finished with the index on expires_at */
	core::Uuid first_id;
	IndexScan scan;
};

void expired_scan_open(ExpiredScan *expired, const MessageTable *messages, Snapshot snapshot, TimestampTz from,
					   TimestampTz until);

/* Read the next one, whose slot is expired->scan.slot. Returns false at the end. */
bool expired_scan_next(ExpiredScan *expired, MessageRow *row);
void expired_scan_close(ExpiredScan *expired);

} // namespace queen

#endif
