/*
 * verdicts.cpp: ending deliveries. See verdicts.h.
 *
 * Raises. Locks: waits for the messages' rows, in the order of their ids, and holds them to the end of the transaction.
 * Runs in backends, at any isolation level.
 */
#include "workqueue/end/verdicts.h"

#include <algorithm>

#include "queue/event_counts.h"
#include "server/calls/errors.h"
#include "server/memory/local_cache.h"
#include "server/rights/rights.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"
#include "workqueue/rows/delivery_rows.h"
#include "workqueue/rows/receipts.h"

namespace queen
{

namespace
{

/* An error would make the worker repeat what it has done, and a warning for each job would flood the log. */
void
warn_of_lost_result(const QueueRow *queue, Datum result)
{
	static constinit LocalCache<bool, 64> warned = {};
	JsonbValue scalar;

	if (warned.find(queue->queue_id) != nullptr ||
		(JsonbExtractScalar(&DatumGetJsonbP(result)->root, &scalar) && scalar.type == jbvNull))
		return;
	warned.enter(queue->queue_id) = true;
	ereport(WARNING,
			(errcode(ERRCODE_WARNING), errmsg("queue \"%s\" does not keep the results of jobs", queue->name),
			 errdetail("The job was completed, and its result was discarded. This session will not warn again."),
			 errhint("Set the queue's option keep_finished.")));
}

bool
complete(ReceiptReader *reader, const JobVerdict *verdict, CompletedJobs *completed)
{
	MessageTable *messages = &reader->messages;

	if (!receipt_find(reader, verdict->message_id, verdict->receipt))
		return false;
	if (!message_delete_unless_locked(messages, &reader->row, reader->snapshot, reader->queue.queue_id))
	{
		/* another transaction, such as a heartbeat, has locked or changed it: wait, and check again */
		if (!receipt_lock(reader, verdict->message_id, verdict->receipt))
			return false;
		message_delete(messages, &reader->row, reader->queue.queue_id);
	}
	history_add_completed(completed, &reader->queue, &reader->row, verdict->detail);
	if (verdict->detail != 0 && !keeps_history(&reader->queue))
		warn_of_lost_result(&reader->queue, verdict->detail);
	job_end(messages, &reader->queue, &reader->row, JobEnd::completed, reader->row.attempts);
	return true;
}

/* How a job that its consumer gives back must end. One that has expired is left to the cleaner. */
JobEnd
end_of(ReceiptReader *reader, const MessageRow *row, bool failed_for_good)
{
	const JobClaim claim = job_note_claim(reader->messages.table, reader->scan.slot);
	/* an open producer may be replacing it, so leave the decision to a dequeue */
	const JobEnd end =
		claim == JobClaim::held ? JobEnd::none : job_due_end(&reader->queue, row, claim, row->attempts, DT_NOBEGIN);

	return end == JobEnd::none && failed_for_good ? JobEnd::failed : end;
}

int64
delay_of(const QueueRow *queue, const MessageRow *row, const JobVerdict *verdict)
{
	/* after the last attempt, only a burial follows */
	if (verdict->end == DeliveryEnd::requeue || job_is_exhausted(queue, row, row->attempts))
		return 0;
	return verdict->delay != delay_of_queue ? verdict->delay : retry_delay_of(&queue->options, row->attempts);
}

bool
give_back(ReceiptReader *reader, const JobVerdict *verdict)
{
	if (!receipt_lock(reader, verdict->message_id, verdict->receipt))
		return false;

	const QueueRow *queue = &reader->queue;
	MessageRow row = reader->row;

	if (verdict->end == DeliveryEnd::retry || verdict->end == DeliveryEnd::fail)
	{
		event_note_work(reader->messages.install_id, queue->queue_id, row.priority, Event::rejected, 1);
		history_add_failure(queue, &row, verdict->detail);
		if (verdict->detail != 0)
		{
			row.values[message_col_last_error] = verdict->detail;
			row.nulls[message_col_last_error] = false;
		}
	}
	else
		row.attempts--;
	row.nulls[message_col_receipt] = true;
	if (const JobEnd end = end_of(reader, &row, verdict->end == DeliveryEnd::fail); end != JobEnd::none)
	{
		message_delete(&reader->messages, &reader->row, queue->queue_id);
		job_end(&reader->messages, queue, &row, end, row.attempts);
		return true;
	}

	const int64 delay = delay_of(queue, &row, verdict);

	message_put_off(queue, &row, delay);
	if (verdict->end == DeliveryEnd::postpone)
		row.nulls[message_col_delivered_at] = true;
	else if (row.attempts == 0)
	{
		/* it keeps its position among the new messages */
		row.in_flight = false;
		row.nulls[message_col_last_error] = true;
	}
	message_update(&reader->messages, &reader->row, &row, queue->queue_id, delay == 0);
	return true;
}

int
uuids_argument(FunctionCallInfo fcinfo, int argno, const char *what, Datum **elements)
{
	bool *nulls;
	int count;

	if (PG_ARGISNULL(argno))
		raise_null_argument(what);
	deconstruct_array(PG_GETARG_ARRAYTYPE_P(argno), UUIDOID, UUID_LEN, false, TYPALIGN_CHAR, elements, &nulls, &count);
	for (int i = 0; i < count; i++)
		if (nulls[i])
			raise_null_argument(psprintf("an element of %s", what));
	return count;
}

} // namespace

void
deliveries_end(std::span<JobVerdict> verdicts)
{
	const std::span sorted((JobVerdict **) palloc(sizeof(JobVerdict *) * verdicts.size()), verdicts.size());
	const pg_uuid_t *gone = nullptr;
	CompletedJobs completed = {CurrentMemoryContext};
	ReceiptReader reader;

	for (Size i = 0; i < verdicts.size(); i++)
		sorted[i] = &verdicts[i];
	/* lock in one order, so that batches that share messages cannot deadlock */
	std::sort(sorted.begin(), sorted.end(), [](const JobVerdict *a, const JobVerdict *b) {
		const int order = memcmp(a->message_id, b->message_id, UUID_LEN);

		return order != 0 ? order < 0 : a < b;
	});
	receipt_reader_open(&reader);
	for (JobVerdict *verdict : sorted)
	{
		/* skip a message that this call has changed, since its snapshot may still see it */
		if (gone != nullptr && memcmp(gone, verdict->message_id, UUID_LEN) == 0)
			continue;
		verdict->accepted = verdict->end == DeliveryEnd::complete ? complete(&reader, verdict, &completed)
																  : give_back(&reader, verdict);
		if (verdict->accepted)
			gone = verdict->message_id;
	}
	history_close_completed(&completed);
	receipt_reader_close(&reader);
}

std::span<JobVerdict>
verdicts_argument(FunctionCallInfo fcinfo, int argno, DeliveryEnd end)
{
	Datum *message_ids;
	Datum *receipts;
	const int count = uuids_argument(fcinfo, argno, "message_ids", &message_ids);

	if (uuids_argument(fcinfo, argno + 1, "receipts", &receipts) != count)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("message_ids and receipts have different numbers of elements"),
						errhint("Give the receipt of each message, in the same order.")));

	auto *verdicts = (JobVerdict *) palloc_extended(sizeof(JobVerdict) * (Size) count, MCXT_ALLOC_HUGE);

	for (int i = 0; i < count; i++)
		verdicts[i] = {DatumGetUUIDP(message_ids[i]), DatumGetUUIDP(receipts[i]), end};
	return {verdicts, (Size) count};
}

void
verdicts_add_results(std::span<JobVerdict> verdicts, FunctionCallInfo fcinfo, int argno)
{
	Datum *results;
	bool *nulls;
	int count;

	if (PG_ARGISNULL(argno))
		return;
	deconstruct_array(PG_GETARG_ARRAYTYPE_P(argno), JSONBOID, -1, false, TYPALIGN_INT, &results, &nulls, &count);
	if ((Size) count != verdicts.size())
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("message_ids and results have different numbers of elements"),
						errhint("Give a result or a null for each message, in the same order.")));
	for (int i = 0; i < count; i++)
		verdicts[(Size) i].detail = nulls[i] ? 0 : results[i];
}

bool
complete_before_take(FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno) && PG_ARGISNULL(argno + 1) && PG_ARGISNULL(argno + 2))
		return false;

	const std::span<JobVerdict> verdicts = verdicts_argument(fcinfo, argno, DeliveryEnd::complete);

	verdicts_add_results(verdicts, fcinfo, argno + 2);
	if (verdicts.empty())
		return false;
	lock_extension();
	check_receipt_right(fcinfo);
	deliveries_end(verdicts);
	for (const JobVerdict &verdict : verdicts)
		if (!verdict.accepted)
			put_lost_delivery(fcinfo, verdict.message_id);
	return true;
}

} // namespace queen
