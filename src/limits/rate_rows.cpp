/*
 * rate_rows.cpp: rows of queen.recent_deliveries. See rate_rows.h.
 *
 * Raises. Locks: the table, and expired rows without waiting. Runs in backends and the keeper.
 */
#include "limits/rate_rows.h"

#include "server/expired_rows.h"

namespace queen
{

namespace
{

enum Column : int
{
	col_queue_id,
	col_group_id,
	col_expires_at,
	col_serial,
	col_delivered_at,
	col_key_hash,
	col_messages,
	cols,
};

} // namespace

void
rate_rows_insert(int64 queue_id, int64 group_id, const Deliveries &deliveries, int64 interval)
{
	Relation table = open_table(Table::recent_deliveries, RowExclusiveLock);
	/* one value reserves more numbers than a call has deliveries */
	int64 serial = next_id(Sequence::message_orders);
	const bool nulls[cols] = {};
	TableWriter writer;

	table_writer_open(&writer, table, cols, false);
	for (const ledger::StoredDelivery &delivery : deliveries)
	{
		const Datum values[cols] = {Int64GetDatum(queue_id),
									Int64GetDatum(group_id),
									TimestampTzGetDatum(delivery.at + interval),
									Int64GetDatum(serial++),
									TimestampTzGetDatum(delivery.at),
									Int64GetDatum(delivery.key),
									Int64GetDatum(delivery.messages)};

		table_writer_insert(&writer, values, nulls);
	}
	table_writer_close(&writer);
	table_close(table, NoLock);
}

Deliveries
rate_rows_read(int64 queue_id, int64 group_id)
{
	Deliveries deliveries = {};
	IndexScan scan;

	index_scan_open(&scan, Table::recent_deliveries,
					{col_queue_id + 1, col_group_id + 1, col_expires_at + 1, col_serial + 1}, AccessShareLock);
	index_scan_start(&scan, {queue_id, group_id, {key_above, GetCurrentTimestamp()}});
	while (index_scan_next(&scan))
		deliveries.append({slot_int8(scan.slot, col_key_hash), slot_int8(scan.slot, col_messages),
						   slot_int8(scan.slot, col_delivered_at)});
	index_scan_close(&scan);
	return deliveries;
}

bool
rate_rows_expire_step(BlockNumber *next)
{
	const TimestampTz now = GetCurrentTimestamp();

	return sweep_step(Table::recent_deliveries, next,
					  [&](TupleTableSlot *slot) { return slot_int8(slot, col_expires_at) <= now; });
}

} // namespace queen
