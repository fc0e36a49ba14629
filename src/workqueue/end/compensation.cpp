/*
 * compensation.cpp: see compensation.h.
 *
 * Raises. Locks: the job's row, without waiting. Runs in backends and workers.
 */
#include "workqueue/end/compensation.h"

#include "message/failed_deliveries.h"
#include "queue/node.h"
#include "workqueue/end/ending.h"

namespace queen
{

void
compensation_mark(MessageRow *row, int32 excused)
{
	Jsonb *headers = message_row_headers(row);

	Assert((row->flow & flow_compensates) != 0);
	row->flow |= flow_cancelled;
	/* a step with attempts of its own may not be cancellable, and must not get more while it has some */
	if (excused - job_header_count(headers, retries_header) >= job_header_count(headers, step_attempts_header))
		(void) job_restart_attempts(row, excused);
	message_set_expiry(row, expires_never);
}

void
compensation_begin(MessageTable *messages, const QueueRow *queue, const MessageRow *before, bool is_own)
{
	MessageRow row = *before;
	TimestampTz unused;

	if (!delivery_is_no_attempt(row.tag))
	{
		job_count_unreported(queue, before, row.attempts);
		job_record_timeout(&row);
	}
	compensation_mark(&row, row.attempts +
								failed_delivery_message(messages->install_id, row.log_id, row.order, is_own, &unused));
	row.tag = {};
	row.nulls[message_col_receipt] = row.nulls[message_col_delivered_at] = true;
	if (!row.nulls[message_col_awaited_step])
		message_end_wait(&row, GetCurrentTimestamp());
	message_put_off(&row, 0);
	message_revise(messages, before, &row, queue->queue_id);
	node_note_work(&queue->tenant, name_from_cstring(queue->name));
}

bool
compensation_try_to_begin(MessageTable *messages, const QueueRow *queue, TupleTableSlot *message, Snapshot snapshot)
{
	const bool is_own = row_is_own(message);
	MessageRow row;

	message_row_read(message, &row);
	if (!message_lock(messages, &row, snapshot, queue->queue_id, false))
		return false;
	compensation_begin(messages, queue, &row, is_own);
	return true;
}

} // namespace queen
