/*
 * verdicts.cpp: ending deliveries. See verdicts.h.
 *
 * Raises. Locks: waits for the messages' rows, in the order of their ids, and holds them to the end of the transaction.
 * Runs in backends, at any isolation level.
 */
#include "workqueue/end/verdicts.h"

#include "message/entrance.h"
#include "queue/event_counts.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/memory/local_cache.h"
#include "server/rights/rights.h"
#include "workqueue/end/compensation.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"
#include "workqueue/rows/delivery_rows.h"
#include "workqueue/rows/message_content.h"
#include "workqueue/rows/progress.h"

namespace queen
{

constinit DedupHasPassedHook dedup_has_passed_hook = nullptr;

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

/* The time that a job or its outcome has waited in a worker is no part of the run. */
void
note_start(MessageRow *row, const JobVerdict *verdict)
{
	if (verdict->ran >= 0 && !row->nulls[message_col_delivered_at])
		row->values[message_col_delivered_at] =
			TimestampTzGetDatum(Max(DatumGetTimestampTz(row->values[message_col_delivered_at]),
									Min(GetCurrentTimestamp() - verdict->ran, row->visible_at)));
}

/* The reader's row is deleted. */
void
end_as_cancelled(ReceiptReader *reader)
{
	MessageRow row = reader->row;

	row.nulls[message_col_receipt] = true;
	history_add_cancelled(&reader->queue, &row);
	job_end(&reader->messages, &reader->queue, &row, JobEnd::cancelled, row.attempts);
}

/* The reader has found the job. */
bool
complete(ReceiptReader *reader, const JobVerdict *verdict, CompletedJobs *completed)
{
	MessageTable *messages = &reader->messages;

	if (!message_delete_unless_locked(messages, &reader->row, reader->snapshot, reader->queue.queue_id))
	{
		/* another transaction, such as a heartbeat, has locked or changed it: wait, and check again */
		if (!receipt_lock(reader, verdict->message_id, verdict->receipt))
			return false;
		message_delete(messages, &reader->row, reader->queue.queue_id);
	}
	note_start(&reader->row, verdict);
	if ((reader->row.flow & flow_is_compensating) != 0)
	{
		end_as_cancelled(reader);
		return true;
	}
	history_add_completed(completed, &reader->queue, &reader->row, verdict->detail);
	if ((reader->row.flow & flow_is_needed) != 0)
		job_end_needed(&reader->queue, uuid_from_datum(reader->row.values[message_col_id]),
					   verdict->handled_error != 0 ? "discarded" : "completed", verdict->detail);
	else if (verdict->detail != 0 && !keeps_history(&reader->queue))
		warn_of_lost_result(&reader->queue, verdict->detail);
	if (verdict->handled_error != 0)
		event_note_work(messages->install_id, reader->queue.queue_id, reader->row.priority, Event::rejected, 1);
	type_note_attempt(&reader->queue, &reader->row,
					  verdict->handled_error != 0 ? JobOutcome::failed : JobOutcome::completed, verdict->handled_error);
	job_end(messages, &reader->queue, &reader->row, JobEnd::completed, reader->row.attempts,
			verdict->handled_error != 0);
	return true;
}

/* How a job that its consumer gives back must end. One that has expired is left to the cleaner. */
JobEnd
end_of(const QueueRow *queue, const MessageRow *row, JobClaim claim, DeliveryEnd verdict)
{
	if (claim == JobClaim::compensation)
		return JobEnd::none;
	if (verdict == DeliveryEnd::replace && claim == JobClaim::none)
		return JobEnd::superseded;

	/* an open producer may be replacing it, so leave the decision to a dequeue */
	const JobEnd end =
		claim == JobClaim::held ? JobEnd::none : job_due_end(queue, row, claim, row->attempts, DT_NOBEGIN);

	return end == JobEnd::none && verdict == DeliveryEnd::fail ? JobEnd::failed : end;
}

int64
delay_of(const QueueRow *queue, const MessageRow *row, const JobVerdict *verdict)
{
	/* after the last attempt, only a burial follows */
	if (job_is_exhausted(queue, row, row->attempts))
		return 0;
	if (verdict->delay != delay_of_queue)
		return verdict->delay;
	if (verdict->end != DeliveryEnd::retry)
		return 0;
	/* a framework's retries have delays of their own, and do not lengthen the queue's */
	return retry_delay_of(&queue->options,
						  Max(row->attempts - job_header_count(message_row_headers(row), retries_header), 1));
}

/* People choose a single attempt for work that must not be repeated. */
bool
may_start_again(const QueueRow *queue, const MessageRow *row)
{
	if (row->tag.phase == DeliveryPhase::unstarted)
		return true;
	return row->tag.phase != DeliveryPhase::once &&
		   job_attempts_limit(queue->options.max_delivery_attempts, message_row_headers(row)) > 1;
}

void
revise(const MessageTable *messages, const QueueRow *queue, MessageRow *row, const JobRevision *revision)
{
	const Datum content = revision->message != 0 ? revision->message : revision->payload;
	Jsonb *headers = message_row_headers(row);

	/* other consumers trust a job as much as its producer */
	Entrance entrance = entrance_of_role(GetUserId(), "enqueue_many", name_from_cstring(queue->name));

	entrance.queue = queue;
	if (revision->headers != nullptr)
		headers = headers_replace(headers, revision->headers);
	/* a framework may retry forever, so the count stands still at its maximum */
	if (revision->extra_attempt && row->attempts >= max_attempts_limit - 1)
		row->attempts--;
	else if (revision->extra_attempt)
		headers = jsonb_with(headers, retries_header, psprintf("%d", job_header_count(headers, retries_header) + 1));
	if (content != 0)
		message_set_content(messages, row, value_form(revision->message == 0), content);
	for (MessageColumn column : {message_col_message, message_col_payload, message_col_message_text})
		if (!row->nulls[column])
			headers =
				job_admit(entrance, {row->values[column],
									 value_form(column == message_col_payload, column == message_col_message_text),
									 headers,
									 {},
									 content != 0 || revision->headers != nullptr ? JobOrigin::sent : JobOrigin::stored,
									 !row->nulls[message_col_dedup_hash],
									 content == 0});
	row->values[message_col_headers] = PointerGetDatum(headers);
	row->nulls[message_col_headers] = headers == nullptr;
	if (revision->priority != 0)
		row->priority = revision->priority;
}

/* Write the row of a job that goes on. */
void
put_back(ReceiptReader *reader, MessageRow *row, const JobVerdict *verdict, int64 delay)
{
	const QueueRow *queue = &reader->queue;
	const JobRevision *revision = verdict->revision;

	if (verdict->wakes_on_any)
		row->flow |= flow_wakes_on_any;
	if (verdict->awaited_step != nullptr)
		message_begin_wait(row, verdict->awaited_step, delay);
	else
		message_put_off(row, delay);
	/* to a framework, a retry is sent anew, and does not expire while it waits */
	if (revision != nullptr && (revision->ttl != 0 || revision->extra_attempt))
		message_set_expiry(row, expiry_of_new(queue, revision->ttl, row->visible_at));
	if (verdict->end == DeliveryEnd::postpone || (verdict->end != DeliveryEnd::retry && delay > 0))
		row->nulls[message_col_delivered_at] = true;
	else if (row->attempts == 0)
	{
		/* it regains its position among the new messages only once, or it could keep them waiting forever */
		row->in_flight = row->returns.regained && !verdict->keeps_place;
		/* among the new messages, it would wait for a rate that has already counted it */
		row->in_flight |= queue->options.rate_counts == RateCounts::jobs;
		row->returns.requeued = row->returns.regained = true;
		row->nulls[message_col_delivered_at] = row->nulls[message_col_last_error] = true;
	}
	if (row->priority != reader->row.priority)
		message_revise(&reader->messages, &reader->row, row, queue->queue_id);
	else
		message_update(&reader->messages, &reader->row, row, queue->queue_id, delay == 0);
}

ReportAnswer
extend(ReceiptReader *reader, const JobVerdict *verdict, const Lessee *worker)
{
	const int64 time = lessee_lease_time(worker, &reader->queue);
	const TimestampTz until = message_hidden_until(&reader->row, time);
	DeliveryTag tag = reader->row.tag;

	if (delivery_end_if_cancelled(reader))
		return {ReportStatus::cancelled};
	delivery_tag_renew(&tag, worker->key, verdict->phase);
	if (verdict->progress != nullptr)
		progress_set(&reader->row, verdict->progress);
	if (!delivery_move_end(reader, Max(until, reader->row.visible_at), tag))
		return {ReportStatus::lost};
	return {.status = ReportStatus::held, .time = time, .interval = heartbeat_interval(&reader->queue)};
}

/* A void lease is still extended, so that its job does not run beside itself. But no outcome counts. */
bool
is_void(const ReceiptReader *reader, const JobVerdict *verdict)
{
	const bool is_stopped_once = verdict->end == DeliveryEnd::interrupt && verdict->phase == DeliveryPhase::once;

	return verdict->end != DeliveryEnd::extend && !is_stopped_once && delivery_is_void(reader->row.tag);
}

ReportAnswer
undo_void(ReceiptReader *reader, const JobVerdict *verdict)
{
	const JobVerdict requeue = {.message_id = verdict->message_id,
								.receipt = verdict->receipt,
								.end = DeliveryEnd::requeue,
								.keeps_place = true};
	ReportAnswer answer = delivery_give_back(reader, &requeue);

	answer.is_void = true;
	return answer;
}

ReportAnswer
apply(ReceiptReader *reader, const JobVerdict *verdict, const Lessee *worker, CompletedJobs *completed)
{
	if (verdict->end == DeliveryEnd::complete && !receipt_find(reader, verdict->message_id, verdict->receipt))
		return {ReportStatus::lost};
	if (verdict->end == DeliveryEnd::complete && !is_void(reader, verdict))
	{
		/* its dependents must not go on as if it had no result */
		if (verdict->lost_result != nullptr && (reader->row.flow & flow_is_needed) != 0)
		{
			const JobVerdict failure = {
				verdict->message_id, verdict->receipt, DeliveryEnd::fail,
				CStringGetTextDatum(psprintf("its result was refused: %s", verdict->lost_result))};

			return apply(reader, &failure, worker, completed);
		}
		if (complete(reader, verdict, completed))
			return {ReportStatus::done};
	}
	else if (receipt_lock(reader, verdict->message_id, verdict->receipt))
	{
		if (is_void(reader, verdict))
			return undo_void(reader, verdict);
		note_start(&reader->row, verdict);
		return verdict->end == DeliveryEnd::extend ? extend(reader, verdict, worker)
												   : delivery_give_back(reader, verdict);
	}
	return {reader->met_lock ? ReportStatus::locked : ReportStatus::lost};
}

} // namespace

ReportAnswer
delivery_give_back(ReceiptReader *reader, const JobVerdict *verdict)
{
	const QueueRow *queue = &reader->queue;
	const JobClaim claim = job_note_claim(&reader->messages, reader->scan.slot);
	MessageRow row = reader->row;
	DeliveryEnd said = verdict->end;

	if (said == DeliveryEnd::retry && row.flow == 0 && verdict->revision != nullptr &&
		verdict->revision->dedup_key.size > 0 &&
		dedup_has_passed_hook(queue, verdict->revision->dedup_key, uuid_from_datum(row.values[message_col_id])))
		said = DeliveryEnd::replace;
	/* whether it may have a successor depends on how that transaction ends */
	if (said == DeliveryEnd::replace && claim == JobClaim::held)
	{
		message_leave(&reader->messages, &row, queue->queue_id);
		return {ReportStatus::locked};
	}
	if (verdict->phase == DeliveryPhase::once)
		row.tag.phase = DeliveryPhase::once;
	if ((said == DeliveryEnd::interrupt || verdict->is_refused) && !may_start_again(queue, &row))
		said = DeliveryEnd::fail;
	else if (said == DeliveryEnd::interrupt)
		said = DeliveryEnd::requeue;

	const bool was_attempt = said != DeliveryEnd::requeue && said != DeliveryEnd::postpone;

	/* a stop uses no attempt, so nothing else would show a job that each deployment restarts */
	if (said != DeliveryEnd::requeue)
		(void) interruptions_forget(&row);
	else if (verdict->end == DeliveryEnd::interrupt && !verdict->keeps_place &&
			 row.tag.phase != DeliveryPhase::unstarted)
		interruptions_add(&row);
	if (!was_attempt)
		message_uncount_attempt(&row);
	else
	{
		event_note_work(reader->messages.install_id, queue->queue_id, row.priority, Event::rejected, 1);
		history_add_failure(queue, &row, verdict->detail);
	}
	if (verdict->detail != 0 && (said != DeliveryEnd::requeue || verdict->delay > 0))
	{
		error_check_printable(verdict->detail);
		row.values[message_col_last_error] = verdict->detail;
		row.nulls[message_col_last_error] = false;
	}
	/* any other verdict shows that the job does not kill its worker */
	row.tag = {.unreported = said == DeliveryEnd::requeue ? row.tag.unreported - 1 : 0};
	row.nulls[message_col_receipt] = true;
	if (verdict->revision != nullptr)
		revise(&reader->messages, queue, &row, verdict->revision);

	const JobEnd end = end_of(queue, &row, claim, said);
	const int64 delay = end == JobEnd::none && claim != JobClaim::compensation ? delay_of(queue, &row, verdict) : 0;

	if (verdict->awaited_step != nullptr)
		type_note(queue, &row, {JobOutcome::waiting, reader->row.attempts});
	else if (said != DeliveryEnd::requeue)
		type_note_attempt(queue, &row, was_attempt ? JobOutcome::failed : JobOutcome::postponed, verdict->detail,
						  delay);
	if (end == JobEnd::none)
	{
		const JobVerdict at_once = {.end = DeliveryEnd::postpone};

		if (claim == JobClaim::compensation)
			compensation_mark(&row, row.attempts);
		/* the job has gone on without the step whose limit it has */
		else if (verdict->awaited_step != nullptr &&
				 job_header_count(message_row_headers(&row), step_attempts_header) != 0)
			(void) job_restart_attempts(&row, row.attempts);
		put_back(reader, &row, claim == JobClaim::compensation ? &at_once : verdict, delay);
		return {said == DeliveryEnd::retry ? ReportStatus::retrying : ReportStatus::done, delay};
	}
	message_delete(&reader->messages, &reader->row, queue->queue_id);
	job_end(&reader->messages, queue, &row, end, row.attempts);
	if (claim == JobClaim::cancelled || claim == JobClaim::replaced)
		return {ReportStatus::cancelled};
	return {end == JobEnd::superseded ? ReportStatus::done : ReportStatus::dead};
}

bool
delivery_end_if_cancelled(ReceiptReader *reader)
{
	if (job_note_claim(&reader->messages, reader->scan.slot) != JobClaim::cancelled)
		return false;
	message_delete(&reader->messages, &reader->row, reader->queue.queue_id);
	end_as_cancelled(reader);
	return true;
}

bool
delivery_move_end(ReceiptReader *reader, TimestampTz until, DeliveryTag tag)
{
	const bool given_back = tag.phase == DeliveryPhase::given_back;
	MessageRow row = reader->row;
	Admission admission;

	if (!given_back)
	{
		work_admission_open(&admission, &reader->queue);
		if (!admission_extend(&admission, row.order, row.key_hash, row_is_own(reader->scan.slot), row.visible_at,
							  until))
		{
			message_leave(&reader->messages, &row, reader->queue.queue_id);
			return false;
		}
	}
	row.visible_at = until;
	row.tag = tag;
	message_update(&reader->messages, &reader->row, &row, reader->queue.queue_id, given_back);
	return true;
}

void
deliveries_end(std::span<JobVerdict> verdicts, const Lessee *worker)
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
	receipt_reader_open(&reader, worker != nullptr);
	for (JobVerdict *verdict : sorted)
	{
		/* skip a message that this call has changed, since its snapshot may still see it */
		if (gone != nullptr && memcmp(gone, verdict->message_id, UUID_LEN) == 0)
			continue;
		verdict->answer = apply(&reader, verdict, worker, &completed);
		if (verdict->accepted())
			verdict->job_queue_id = reader.queue.queue_id;
		if (verdict->answer.status == ReportStatus::held)
		{
			verdict->answer.held_queue_id = reader.queue.queue_id;
			/* the batch may also have the job's end */
			receipt_reader_refresh(&reader);
		}
		if (!verdict->accepted() || verdict->answer.status == ReportStatus::held)
			continue;
		verdict->answer.queue_id = reader.queue.queue_id;
		gone = verdict->message_id;
	}
	history_close_completed(&completed);
	receipt_reader_close(&reader);
}

std::span<JobVerdict>
verdicts_argument(FunctionCallInfo fcinfo, int argno, DeliveryEnd end)
{
	const std::span message_ids = elements_argument(fcinfo, argno, "message_ids");
	const std::span receipts = elements_argument(fcinfo, argno + 1, "receipts");
	const Size count = message_ids.size();

	if (receipts.size() != count)
		raise_invalid(errmsg("message_ids and receipts have different numbers of elements"),
					  errhint("Give the receipt of each message, in the same order."));

	auto *verdicts = (JobVerdict *) palloc_extended(sizeof(JobVerdict) * count, MCXT_ALLOC_HUGE);

	for (Size i = 0; i < count; i++)
		verdicts[i] = {DatumGetUUIDP(message_ids[i]), DatumGetUUIDP(receipts[i]), end};
	return {verdicts, count};
}

void
verdicts_add_results(std::span<JobVerdict> verdicts, FunctionCallInfo fcinfo, int argno)
{
	if (PG_ARGISNULL(argno))
		return;
	const auto [results, nulls, count] = array_elements(PG_GETARG_ARRAYTYPE_P(argno));

	if ((Size) count != verdicts.size())
		raise_invalid(errmsg("message_ids and results have different numbers of elements"),
					  errhint("Give a result or a null for each message, in the same order."));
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
		if (!verdict.accepted())
			put_lost_delivery(fcinfo, verdict.message_id);
	return true;
}

} // namespace queen
