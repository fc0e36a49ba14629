/*
 * ending.cpp: how jobs end. See ending.h.
 *
 * Raises. Locks: only tables, and what this transaction holds already. Runs in backends and workers.
 */
#include "workqueue/end/ending.h"

#include "message/dead_letters.h"
#include "message/failed_deliveries.h"
#include "message/job_type.h"
#include "queue/event_counts.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/processes/handler_slots.h"
#include "timer_store/cron_runs.h"
#include "workqueue/end/history.h"
#include "workqueue/rows/message_content.h"
#include "workqueue/steps/link_rows.h"
#include "workqueue/steps/news.h"

namespace queen
{

constinit JobEndedHook job_ended_hook = nullptr;

namespace
{

/* A text, or 0. */
Datum
final_error(const MessageRow *row)
{
	if (row->tag.worker != 0 && !row->nulls[message_col_receipt])
		return job_timeout_error(row);
	return row->nulls[message_col_last_error] ? 0 : row->values[message_col_last_error];
}

void
insert_letter(const QueueRow *queue, const MessageRow *row, JobEnd end, int32 attempts)
{
	constexpr struct
	{
		DeadColumn to;
		MessageColumn from;
	} kept[] = {
		{dead_col_message_id, message_col_id},	   {dead_col_payload, message_col_payload},
		{dead_col_headers, message_col_headers},   {dead_col_enqueued_at, message_col_enqueued_at},
		{dead_col_priority, message_col_priority}, {dead_col_dedup_hash, message_col_dedup_hash},
		{dead_col_flow, message_col_flow},
	};
	const Datum message = message_jsonb(row);
	Datum values[dead_cols];
	bool nulls[dead_cols];
	auto put = [&values, &nulls](DeadColumn column, Datum value) {
		values[column] = value;
		nulls[column] = false;
	};

	memset(nulls, true, sizeof(nulls));
	for (auto [to, from] : kept)
	{
		values[to] = row->values[from];
		nulls[to] = row->nulls[from];
	}
	if (message != 0)
		put(dead_col_message, message);
	put(dead_col_tenant, UUIDPGetDatum(&queue->tenant));
	put(dead_col_queue_id, Int64GetDatum(queue->queue_id));
	put(dead_col_queue, CStringGetTextDatum(queue->name));
	put(dead_col_kind, CStringGetTextDatum("work"));
	put(dead_col_attempts, Int32GetDatum(attempts));
	if (const Datum error = final_error(row); error != 0)
		put(dead_col_error, error);
	/* a letter that is run again starts with no attempts */
	if (!nulls[dead_col_headers])
		put(dead_col_headers, JsonbPGetDatum(job_headers_anew(DatumGetJsonbP(values[dead_col_headers]))));
	if (end == JobEnd::expired)
	{
		const char *error = "expired before it was completed";

		if (!nulls[dead_col_error])
			error = psprintf("%s; last error: %s", error, TextDatumGetCString(values[dead_col_error]));
		put(dead_col_error, CStringGetTextDatum(error));
	}
	dead_letter_insert(values, nulls);
	message_json_free(row, message);
}

/* Also the state in the history of a job that has left no dead letter. */
const char *
name_of(JobEnd end)
{
	constexpr const char *names[] = {nullptr,  "completed", "replaced", "replaced", "cancelled", "exhausted",
									 "failed", "expired",	"deleted",	"erased",	"purged",	 "dropped"};

	Assert(end != JobEnd::none);
	return names[(int) end];
}

bool
is_replacement(JobEnd end)
{
	return end == JobEnd::replaced || end == JobEnd::superseded;
}

/* The job goes away, although no attempt has decided its fate. */
bool
is_withdrawal(JobEnd end)
{
	return end == JobEnd::cancelled || end == JobEnd::replaced || end == JobEnd::expired || end == JobEnd::erased;
}

void
tell_flow(const QueueRow *queue, const core::Uuid &id, int16 flow, JobEnd end, bool is_dead)
{
	const JobRef job = {queue->queue_id, id};

	if ((flow & flow_is_needed) != 0 && is_dead)
		job_news_append({NewsTopic::need_changed, job});
	else if ((flow & flow_is_needed) != 0 && end != JobEnd::completed)
		job_end_needed(queue, id, name_of(end), 0);
	if ((flow & flow_has_steps) != 0 && (end == JobEnd::cancelled || is_replacement(end)))
		job_news_append({NewsTopic::job_cancelled, job});
	if ((flow & flow_has_steps) != 0 && !is_dead && end != JobEnd::erased && end != JobEnd::cancelled &&
		job_has_unread_signals(job))
		job_news_append({NewsTopic::signals_unread, job});
}

RunOutcome
run_outcome_of(JobEnd end)
{
	if (end == JobEnd::exhausted || end == JobEnd::failed)
		return RunOutcome::dead;
	if (end == JobEnd::completed || end == JobEnd::expired)
		return end == JobEnd::completed ? RunOutcome::completed : RunOutcome::expired;
	return is_replacement(end) ? RunOutcome::replaced : RunOutcome::cancelled;
}

/* Every end of a single job passes here, whichever table held it. */
void
conclude(const QueueRow *queue, const core::Uuid &id, JobEnd end, bool may_hold_key, int16 flow = 0,
		 bool is_dead = false)
{
	ereport(DEBUG1, (errmsg_internal("queen: job of queue \"%s\" has ended: %s", queue->name, name_of(end)),
					 errdetail_internal("Its id is %s.", uuid_text(id))));
	job_end_announce(own_install_id(), &id);
	if (flow != 0)
		tell_flow(queue, id, flow, end, is_dead);
	/* also for a job that has not begun, or the sweep would report them */
	if (end == JobEnd::cancelled && job_has_unread_signals({queue->queue_id, id}))
		job_news_append({NewsTopic::signals_cancelled, {queue->queue_id, id}});
	if (may_hold_key && end != JobEnd::completed && end != JobEnd::replaced)
		job_note_add(queue->log_id, id, JobNote::lost);
	if (!is_replacement(end))
		job_ended_hook(queue, id);
}

} // namespace

int32
job_header_count(Jsonb *headers, const char *name)
{
	JsonbValue *value = jsonb_member(headers, name);
	const double number = json_float_of(value);

	/* a caller may count millions of jobs */
	if (value != nullptr)
		pfree(value);
	return number >= 1 && number == std::floor(number) ? (int32) Min(number, max_attempts_limit) : 0;
}

Jsonb *
job_headers_anew(Jsonb *headers)
{
	for (const char *name : {retries_header, step_attempts_header})
		if (jsonb_member(headers, name) != nullptr)
			headers = jsonb_without(headers, name);
	return headers;
}

bool
job_restart_attempts(MessageRow *row, int32 excused, int32 of_step)
{
	Jsonb *const before = message_row_headers(row);
	Jsonb *headers = before;

	if (excused > job_header_count(headers, retries_header))
		headers = jsonb_with(headers, retries_header, psprintf("%d", excused));
	if (of_step != job_header_count(headers, step_attempts_header))
		headers = of_step != 0 ? jsonb_with(headers, step_attempts_header, psprintf("%d", of_step))
							   : jsonb_without(headers, step_attempts_header);
	if (headers == before)
		return false;
	row->values[message_col_headers] = JsonbPGetDatum(headers);
	row->nulls[message_col_headers] = headers == nullptr;
	return true;
}

int32
job_attempts_limit(int32 of_queue, Jsonb *headers)
{
	for (const char *name : {step_attempts_header, max_attempts_header})
		if (const int32 limit = job_header_count(headers, name); limit != 0)
			return limit;
	return of_queue;
}

int32
job_max_attempts(int32 of_queue, Datum headers)
{
	if (headers == 0 || type_as_sole_header(headers).data != nullptr)
		return of_queue;

	Jsonb *object = DatumGetJsonbP(headers);
	const int32 allowed = job_attempts_limit(of_queue, object) + job_header_count(object, retries_header);

	if (JsonbPGetDatum(object) != headers)
		pfree(object);
	return Min(allowed, max_attempts_limit);
}

int32
job_max_attempts(const QueueRow *queue, const MessageRow *row)
{
	const DeliveryTag tag = row->nulls[message_col_receipt] ? DeliveryTag{} : row->tag;
	const int32 allowed = job_max_attempts(queue->options.max_delivery_attempts,
										   row->nulls[message_col_headers] ? 0 : row->values[message_col_headers]);

	/* the next take uncounts a delivery that was no attempt */
	return tag.phase == DeliveryPhase::once ? row->attempts : allowed + delivery_is_no_attempt(tag);
}

JobEnd
job_due_end(const QueueRow *queue, const MessageRow *row, JobClaim claim, int32 deliveries, TimestampTz now)
{
	if (claim == JobClaim::compensation)
		return JobEnd::none;
	if (claim == JobClaim::cancelled)
		return JobEnd::cancelled;
	/* no dead letter for a replaced job, since a redrive would run it after its replacement */
	if (claim == JobClaim::replaced)
		return JobEnd::replaced;
	if (job_is_exhausted(queue, row, deliveries))
		return JobEnd::exhausted;
	return row->expires_at <= now ? JobEnd::expired : JobEnd::none;
}

bool
job_store_rollbacks(MessageTable *messages, const QueueRow *queue, const MessageRow *before, int32 aborted,
					int64 remaining_delay)
{
	MessageRow row = *before;

	row.attempts += aborted;
	row.values[message_col_delivered_at] = TimestampTzGetDatum(GetCurrentTimestamp());
	row.values[message_col_last_error] = CStringGetTextDatum(rollback_error);
	row.nulls[message_col_delivered_at] = row.nulls[message_col_last_error] = false;
	row.nulls[message_col_receipt] = true;
	message_put_off(&row, remaining_delay);
	if (!message_update_unless_locked(messages, before, &row, queue->queue_id))
		return false;
	failed_delivery_message_note(messages->install_id, row.log_id, row.order, false, aborted, 0);
	job_count_unreported(queue, before, row.attempts);
	return true;
}

bool
job_may_vanish(const QueueRow *queue, const MessageRow *row)
{
	return queue->options.on_expiry == OnExpiry::remove && (row->flow & flow_compensates) == 0 &&
		   !job_note_exists(row->log_id, uuid_from_datum(row->values[message_col_id]), JobNote::wanted);
}

Datum
job_timeout_error(const MessageRow *row)
{
	const char *error =
		row->tag.phase == DeliveryPhase::once ? psprintf("%s; it had started, and must not run twice", timeout_error)
		: is_handler_key(row->tag.worker) ? psprintf("%s; the handler's process ended during the call", timeout_error)
										  : timeout_error;

	if (row->nulls[message_col_last_error])
		return CStringGetTextDatum(error);

	const char *earlier = TextDatumGetCString(row->values[message_col_last_error]);

	if (strncmp(earlier, error, strlen(error)) == 0)
		return row->values[message_col_last_error];
	return CStringGetTextDatum(psprintf("%s; last error: %s", error, earlier));
}

void
job_record_timeout(MessageRow *row)
{
	if (row->tag.worker == 0 || row->nulls[message_col_receipt])
		return;
	row->values[message_col_last_error] = job_timeout_error(row);
	row->nulls[message_col_last_error] = false;
}

void
job_count_unreported(const QueueRow *queue, const MessageRow *row, int32 deliveries)
{
	history_add_unreported(queue, row, deliveries);
	/* for its type, rollbacks were counted when they happened */
	if (!row->nulls[message_col_receipt] && !delivery_is_no_attempt(row->tag))
		type_note_attempt(queue, row, JobOutcome::timed_out);
}

bool
job_was_rolled_back(const MessageRow *row)
{
	const Datum error = row->values[message_col_last_error];

	return !row->nulls[message_col_last_error] && toast_raw_datum_size(error) == VARHDRSZ + strlen(rollback_error) &&
		   strcmp(TextDatumGetCString(error), rollback_error) == 0;
}

void
job_end(const MessageTable *messages, const QueueRow *queue, const MessageRow *row, JobEnd end, int32 deliveries,
		bool is_discarded)
{
	const core::Uuid id = uuid_from_datum(row->values[message_col_id]);
	const auto count = [&](Event event) {
		event_note_work(messages->install_id, queue->queue_id, row->priority, event, 1);
	};

	Assert(end != JobEnd::none && row->log_id == queue->log_id);
	if (const int32 tries = deliveries + row->returns.uncounted; tries > 0 && is_withdrawal(end))
		type_note(queue, row, {JobOutcome::withdrawn, tries});
	/* the note is that of job_results_end_unless_completed */
	if (end != JobEnd::completed && !row->nulls[message_col_headers])
		job_results_end(&queue->tenant, {queue->queue_id, id}, row->values[message_col_headers],
						end == JobEnd::replaced && job_note_exists(row->log_id, id, JobNote::lost) ? JobEnd::cancelled
																								   : end,
						end == JobEnd::exhausted || end == JobEnd::failed ? final_error(row) : 0);
	if (!row->nulls[message_col_headers])
		cron_run_end(
			&queue->tenant, queue->name, row->values[message_col_headers],
			{0, is_discarded ? RunOutcome::discarded : run_outcome_of(end), id,
			 row->nulls[message_col_delivered_at] ? 0 : DatumGetTimestampTz(row->values[message_col_delivered_at]), 0,
			 deliveries});
	if (end == JobEnd::erased)
		return conclude(queue, id, end, true, row->flow);
	if (end == JobEnd::completed)
		count(is_discarded ? Event::given_up : Event::completed);
	else
		job_count_unreported(queue, row, deliveries);
	if (end == JobEnd::expired)
		count(Event::expired);
	if (end == JobEnd::cancelled || is_replacement(end))
		count(end == JobEnd::cancelled ? Event::cancelled : Event::replaced);

	const bool is_dead =
		end == JobEnd::exhausted || end == JobEnd::failed || (end == JobEnd::expired && !job_may_vanish(queue, row));

	if (is_dead)
	{
		insert_letter(queue, row, end, deliveries);
		count(Event::dead);
		type_note(queue, row, {JobOutcome::dead});
	}
	else if (end != JobEnd::completed)
	{
		history_add_message(queue, row, name_of(end), deliveries);
		if (end == JobEnd::expired)
			count(Event::discarded);
	}
	conclude(queue, id, end, true, row->flow, is_dead);
}

void
job_results_end(const pg_uuid_t *tenant, const JobRef &job, Datum headers, JobEnd end, Datum error)
{
	constexpr int max_error_size = 2000;
	const bool has_failed = end == JobEnd::exhausted || end == JobEnd::failed;

	/* a replacement may carry the same results on */
	if (headers == 0 || is_replacement(end))
		return;

	Jsonb *object = DatumGetJsonbP(headers);

	if (JsonbValue *writes = jsonb_member(object, results_header))
	{
		const char *why = error != 0			   ? TextDatumGetCString(error)
						  : has_failed			   ? "the job has become a dead letter"
						  : end == JobEnd::expired ? "the job has expired"
												   : psprintf("the job was %s", name_of(end));

		job_news_append(
			{has_failed ? NewsTopic::results_failed : NewsTopic::results_cancelled, job,
			 uuid_from_datum(UUIDPGetDatum(tenant)),
			 psprintf("%s\n%.*s", json_of(writes), pg_mbcliplen(why, (int) strlen(why), max_error_size), why)});
	}
	if (JsonbPGetDatum(object) != headers)
		pfree(object);
}

void
job_results_end_unless_completed(const QueueRow *queue, const core::Uuid &id)
{
	job_note_add(queue->log_id, id, JobNote::lost);
}

void
job_end_needed(const QueueRow *queue, const core::Uuid &id, const char *fate, Datum result)
{
	JobStep step = step_new({queue->queue_id, id}, end_step, StepKind::end);

	step_check_result(result);
	step.write(fate, result);
	(void) step_insert(step);
	job_news_append({NewsTopic::need_changed, step.job});
}

void
job_end_delayed(const TimerRow *timer, JobEnd end, const QueueRow *queue)
{
	const core::Uuid id = uuid_from_datum(timer->values[timer_col_message_id]);
	QueueRow found;

	/* an occurrence has its content in its rule */
	if ((timer->nulls[timer_col_message] && timer->nulls[timer_col_message_text] && timer->nulls[timer_col_payload]) ||
		!is_default_partition(name_from_cstring(TextDatumGetCString(timer->values[timer_col_partition]))))
		return;
	if (queue == nullptr)
	{
		if (!queue_find(DatumGetUUIDP(timer->values[timer_col_tenant]),
						name_from_cstring(TextDatumGetCString(timer->values[timer_col_queue])), &found))
			return;
		queue = &found;
	}
	if (queue->kind != QueueKind::work)
		return;
	if (end != JobEnd::failed && end != JobEnd::erased)
		history_add_delayed(queue, timer, name_of(end));
	if (!timer->nulls[timer_col_headers])
		job_results_end(&queue->tenant, {queue->queue_id, id}, timer->values[timer_col_headers], end);

	/* the key of a job that was enqueued with a delay is its id */
	const bool was_enqueued = !timer->nulls[timer_col_priority] &&
							  strcmp(TextDatumGetCString(timer->values[timer_col_key]), uuid_text(id)) == 0;

	if (was_enqueued && end == JobEnd::cancelled)
		for (Event event : {Event::cancelled, Event::cancelled_early})
			event_note_work(own_install_id(), queue->queue_id, DatumGetInt16(timer->values[timer_col_priority]), event,
							1);
	conclude(queue, id, end, was_enqueued);
}

void
job_end_dead(const QueueRow *queue, TupleTableSlot *letter, JobEnd end)
{
	if (queue->queue_id == dead_of_no_queue || queue->kind != QueueKind::work)
		return;
	if (end == JobEnd::cancelled)
		history_add_letter(queue, letter, name_of(end));
	type_note_discarded(queue, letter);
	conclude(queue, uuid_from_datum(slot_datum(letter, dead_col_message_id)), end, false, dead_flow(letter));
}

void
jobs_end_all(const QueueRow *queue, JobEnd end)
{
	if (queue->kind != QueueKind::work)
		return;
	type_note_forget(queue->queue_id, end == JobEnd::dropped ? Forget::everything : Forget::streaks);
	ereport(DEBUG1, (errmsg_internal("queen: all jobs of queue \"%s\" have ended: %s", queue->name, name_of(end))));
	job_end_announce(own_install_id(), nullptr);

	IndexScan links;

	links_open_by_need(&links, RowExclusiveLock);
	if (index_scan_first(&links, {queue->queue_id}))
		job_news_append({NewsTopic::queue_emptied, {queue->queue_id}});
	index_scan_close(&links);
}

} // namespace queen
