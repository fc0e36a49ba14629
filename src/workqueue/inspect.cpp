/*
 * inspect.cpp: queen.count_messages, and looking up a message. See inspect.h.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */
#include "queue/queues.h"
#include "server/errors.h"
#include "server/result_rows.h"
#include "server/rights.h"
#include "server/settings.h"
#include "workqueue/ending.h"
#include "workqueue/inspect.h"
#include "workqueue/message_rows.h"

namespace queen
{

namespace
{

struct InspectedCounts
{
	int64 ready;
	int64 in_flight;
	int64 exhausted;
	int64 expired;
	TimestampTz oldest_at; /* of those that are ready; DT_NOEND */
};

void
count_row(InspectedCounts *counts, const MessageRow *row, const QueueRow *queue, TimestampTz now)
{
	if (row->in_flight && row->visible_at > now)
		counts->in_flight++;
	else if (row->expires_at <= now)
		counts->expired++;
	else if (job_is_exhausted(queue, row, row->attempts))
		counts->exhausted++;
	else
	{
		counts->ready++;
		counts->oldest_at = Min(counts->oldest_at, DatumGetTimestampTz(row->values[message_col_enqueued_at]));
	}
}

InspectedCounts
count_in_priority(const MessageTable *messages, const QueueRow *queue, int16 priority, Snapshot snapshot,
				  TimestampTz now)
{
	InspectedCounts counts = {0, 0, 0, 0, DT_NOEND};

	for (MarkedIndex index : {MarkedIndex::ready, MarkedIndex::in_flight})
	{
		IndexScan scan;

		message_scan_open(&scan, messages, index, snapshot);
		message_scan_start(&scan, index, queue->log_id, priority, core::mark_bottom);
		while (index_scan_next(&scan))
		{
			MessageRow row;

			message_row_read(scan.slot, &row);
			count_row(&counts, &row, queue, now);
		}
		index_scan_close(&scan);
	}
	return counts;
}

} // namespace

bool
message_exists(const QueueRow *queue, const core::Uuid &id, Snapshot snapshot, TimestampTz *enqueued_at)
{
	MessageTable messages;
	IndexScan scan;
	bool found;

	message_table_open(&messages, AccessShareLock);
	message_scan_open(&scan, &messages, MarkedIndex::none, snapshot);
	found = index_scan_first(&scan, {&id});
	if (found)
	{
		found = slot_int8(scan.slot, message_col_log_id) == queue->log_id;
		*enqueued_at = slot_int8(scan.slot, message_col_enqueued_at);
	}
	index_scan_close(&scan);
	message_table_close(&messages);
	return found;
}

QUEEN_FUNCTION(queen_count_messages)

/* queen.count_messages(queue) returns setof (priority, ready, in_flight, exhausted, expired, oldest_at) */
Datum
queen_count_messages(PG_FUNCTION_ARGS)
{
	const Name name = queue_argument(fcinfo, Right::consumer);
	const TimestampTz now = GetCurrentTimestamp();
	MessageTable messages;
	Snapshot snapshot;
	QueueRow queue;

	queue_get(setting_tenant(), name, &queue);
	queue_check_kind(&queue, QueueKind::work, "queen.list_groups() and queen.lag() show the backlog of a log queue.");
	InitMaterializedSRF(fcinfo, 0);
	message_table_open(&messages, AccessShareLock);
	snapshot = register_latest_snapshot();
	for (int16 priority = priority_high; priority >= priority_low; priority--)
	{
		const InspectedCounts counts = count_in_priority(&messages, &queue, priority, snapshot, now);

		put_row(fcinfo, {priority_text(priority), counts.ready, counts.in_flight, counts.exhausted, counts.expired,
						 null_if(counts.oldest_at == DT_NOEND, counts.oldest_at)});
	}
	UnregisterSnapshot(snapshot);
	message_table_close(&messages);
	return (Datum) 0;
}

} // namespace queen
