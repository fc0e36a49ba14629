/*
 * expiry_scan.cpp: finding expired messages. See expiry_scan.h.
 *
 * Raises. Locks: the index on expires_at, like the table. Runs in backends and workers.
 */
#include "workqueue/rows/expiry_scan.h"

#include "core/uuid7.h"
#include "server/calls/uuids.h"

namespace queen
{

namespace
{

/* The due time of an id that begins with zeros. */
constexpr TimestampTz first_due_time = ((int64) UNIX_EPOCH_JDATE - POSTGRES_EPOCH_JDATE) * USECS_PER_DAY + ttl_default;

constexpr int id_time_bytes = 6;

} // namespace

TimestampTz
id_due_time(const core::Uuid &id)
{
	return first_due_time + (int64) core::uuid7_millis(id) * 1000;
}

core::Uuid
first_id_due_at(TimestampTz due)
{
	uint64 ms = due > first_due_time ? (uint64) (due - first_due_time) / 1000 : 0;
	core::Uuid id = {};

	for (int i = id_time_bytes - 1; i >= 0; i--, ms >>= 8)
		id.bytes[i] = (uint8) ms;
	return id;
}

void
message_spare_expiry_entry(MessageRow *row)
{
	const int64 late = row->expires_at - id_due_time(uuid_from_datum(row->values[message_col_id]));
	const int64 ttl = row->expires_at - DatumGetTimestampTz(row->values[message_col_enqueued_at]);
	const bool by_id = ttl == ttl_default && late >= 0 && late <= id_expiry_slack;

	row->values[message_col_expires_by_id] = BoolGetDatum(by_id);
	row->nulls[message_col_expires_by_id] = !(by_id || row->expires_at == expires_never);
}

void
expiry_index_scan_open(IndexScan *scan, const MessageTable *messages, Snapshot snapshot)
{
	const LOCKMODE mode = messages->writing ? RowExclusiveLock : AccessShareLock;
	Relation index = open_partial_index(messages->table, {message_col_expires_at + 1},
										{.tests = {{message_col_expires_by_id + 1, IS_NULL}}}, mode);

	index_scan_open_own(scan, messages->table, index, mode, snapshot);
}

void
expiry_id_scan_start(IndexScan *scan, const core::Uuid *from, TimestampTz until)
{
	/* the scan keeps pointers to its keys */
	const auto *end = (const pg_uuid_t *) DatumGetPointer(uuid_to_datum(first_id_due_at(until + 1000)));

	index_scan_start(scan, {{key_from, from}, {key_below, end}});
}

void
expired_scan_open(ExpiredScan *expired, const MessageTable *messages, Snapshot snapshot, TimestampTz from,
				  TimestampTz until)
{
	const MarkKey key = id_expiry_mark(messages->install_id);

	*expired = {messages, from, until};
	expired->first_id = first_id_due_at(Max(scan_mark(&key), Max(from, first_due_time) - id_expiry_slack));
	expiry_index_scan_open(&expired->scan, messages, snapshot);
	index_scan_start(&expired->scan, {{key_from, from}, {key_up_to, until}});
}

bool
expired_scan_next(ExpiredScan *expired, MessageRow *row)
{
	IndexScan *scan = &expired->scan;

	if (!expired->by_id)
	{
		if (index_scan_next(scan))
		{
			message_row_read(scan->slot, row);
			return true;
		}

		Snapshot snapshot = scan->snapshot;

		index_scan_close(scan);
		message_scan_open(scan, expired->messages, MarkedIndex::none, snapshot);
		expiry_id_scan_start(scan, &expired->first_id, expired->until);
		expired->by_id = true;
	}
	while (index_scan_next(scan))
	{
		message_row_read(scan->slot, row);
		if (message_expires_by_id(row) && row->expires_at >= expired->from && row->expires_at <= expired->until)
			return true;
	}
	return false;
}

void
expired_scan_close(ExpiredScan *expired)
{
	index_scan_close(&expired->scan);
}

} // namespace queen
