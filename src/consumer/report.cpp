/*
 * report.cpp: a worker's reports. See report.h and README.md.
 *
 * Raises only for the whole argument, or a cancel. Locks: the rows of the deliveries, without waiting, and what their
 * sends lock. Runs in backends.
 */
#include "consumer/report.h"

#include "consumer/own_commits.h"
#include "log/pop/lease_reports.h"
#include "log/pop/leases.h"
#include "queue/node.h"
#include "queue/consumers.h"
#include "server/calls/json.h"
#include "server/calls/json_escapes.h"
#include "server/calls/json_fields.h"
#include "server/calls/json_split.h"
#include "server/calls/sql_call.h"
#include "server/calls/uuids.h"
#include "server/rights/rights.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/put/put.h"
#include "workqueue/results/result_writes.h"
#include "workqueue/rows/progress.h"

namespace queen
{

namespace
{

enum ReportField : int
{
	field_id,
	field_lease,
	field_outcome,
	field_offset,
	field_committed,
	field_once, /* the last of those that a refused report keeps */
	field_error,
	field_delay,
	field_started,
	field_start,
	field_ran_us,
	field_send,
	field_result, /* this and the following ones are for jobs */
	field_results,
	field_progress,
	field_message,
	field_payload,
	field_headers,
	field_priority,
	field_ttl,
	field_extra_attempt,
	field_dedup_key,
	field_count,
};

/* JSON comes as text, so that a value that cannot be parsed fails only its own report. */
constexpr JsonField report_fields[field_count] = {
	{"id", UUIDOID},	   {"lease", UUIDOID},	   {"outcome", TEXTOID},
	{"offset", INT8OID},   {"committed", TEXTOID}, {"once", BOOLOID},
	{"error", TEXTOID},	   {"delay", INTERVALOID}, {"started", BOOLOID},
	{"start", TEXTOID},	   {"ran_us", INT8OID},	   {"send", TEXTOID},
	{"result", TEXTOID},   {"results", TEXTOID},   {"progress", TEXTOID},
	{"message", TEXTOID},  {"payload", BYTEAOID},  {"headers", TEXTOID},
	{"priority", TEXTOID}, {"ttl", INTERVALOID},   {"extra_attempt", BOOLOID},
	{"dedup_key", TEXTOID}};

/* In the order of their enums. */
constexpr std::string_view outcome_words[] = {"complete", "retry",	   "fail",	  "requeue",
											  "postpone", "interrupt", "replace", "extend"};
constexpr const char *status_words[] = {"lost", "locked", "invalid", "cancelled", "held", "done", "retrying", "dead"};

constexpr const char *lost_commit = "a commit of its handler was lost in a crash or failover";
constexpr const char *rolled_back = "its handler has completed it in a transaction that did not commit";

/* What is done with a report. */
enum class Treatment : uint8
{
	apply,
	skip,	   /* a heartbeat that is not due */
	listed,	   /* one that is due, for a delivery that may be running or prefetched */
	keep_back, /* a heartbeat for a delivery that has to go on waiting to run alone */
	start,	   /* a heartbeat for one that may start */
	requeue,   /* a heartbeat for one that a stopping worker need not start */
	extend,	   /* an outcome that has met a lock, and whose lease must last */
};

struct Report
{
	std::string_view given;
	Treatment treatment;
	JobVerdict verdict; /* without a message_id, it is about a partition */
	int64 offset;
	std::span<Jsonb *> sends;
	Datum results; /* text */
	const ErrorData *refusal;
	const ErrorData *result_refusal;
	Jsonb *committed;
	bool has_lost_commit;
	bool is_rolled_back;
	bool is_undrained; /* a lease has ended, and more messages may follow it */
};

[[noreturn]] void
raise_bad_report(const char *message, const char *hint = nullptr)
{
	raise_invalid(errmsg("%s", message), hint != nullptr ? errhint("%s", hint) : 0);
}

Jsonb *
json_in_text(const NullableDatum *fields, ReportField field)
{
	Jsonb *parsed = nullptr;

	if (!fields[field].isnull)
		amend_errors([&] { parsed = DatumGetJsonbP(jsonb_parse(TextDatumGetCString(fields[field].value))); },
					 [&](ErrorData *error) {
						 error->message =
							 psprintf("invalid field \"%s\": %s", report_fields[field].name, error->message);
					 });
	return parsed;
}

DeliveryEnd
outcome_of(NullableDatum field)
{
	if (field.isnull)
		raise_null_argument("outcome");

	const auto *word = std::ranges::find(outcome_words, varlena_bytes(field.value));

	if (word == std::end(outcome_words))
		raise_bad_report(
			psprintf("invalid outcome \"%s\"", name_to_cstring(json_field_name(field, "outcome"))),
			"Valid outcomes are complete, retry, fail, postpone, requeue, interrupt, replace, and extend.");
	return (DeliveryEnd) (word - outcome_words);
}

bool
has_any_from(const NullableDatum *fields, ReportField first)
{
	return std::any_of(fields + first, fields + field_count, [](NullableDatum field) { return !field.isnull; });
}

const JobRevision *
revision_of(const NullableDatum *fields, DeliveryEnd end)
{
	auto *revision = (JobRevision *) palloc0(sizeof(JobRevision));

	if (end == DeliveryEnd::complete || end == DeliveryEnd::extend)
		raise_bad_report("only a job that is given back can be changed");
	if (!fields[field_message].isnull && !fields[field_payload].isnull)
		raise_bad_report("both message and payload are given", "A job holds either JSON or bytes.");
	revision->message = PointerGetDatum(json_in_text(fields, field_message));
	revision->payload = fields[field_payload].value;
	revision->headers = json_in_text(fields, field_headers);
	if (revision->headers != nullptr && !JB_ROOT_IS_OBJECT(revision->headers))
		raise_bad_report("headers must be a JSON object");
	if (!fields[field_priority].isnull)
		revision->priority = priority_named(TextDatumGetCString(fields[field_priority].value));
	if (!fields[field_ttl].isnull)
		revision->ttl = interval_in_range(DatumGetIntervalP(fields[field_ttl].value), "ttl", min_ttl, max_ttl);
	if (!fields[field_dedup_key].isnull)
		revision->dedup_key = json_field_name(fields[field_dedup_key], "dedup_key");
	revision->extra_attempt = DatumGetBool(fields[field_extra_attempt].value) && end == DeliveryEnd::retry;
	return revision;
}

/* Empty if the report lacks it. */
std::string_view
field_json(const Report *report, ReportField field)
{
	std::string_view found;

	json_each_member(report->given, [&](std::string_view name, std::string_view json) {
		if (name == report_fields[field].name)
			found = json;
	});
	return found;
}

bool
is_heartbeat(const Report *report)
{
	return field_json(report, field_outcome) == "\"extend\"";
}

/* Can a report do without this field? The work is done, or goes on, whether or not it is stored. */
bool
is_dispensable(const Report *report, std::string_view name)
{
	return is_heartbeat(report) ? name == "results" || name == "progress" : name == "result";
}

bool
has_dispensable_field(const Report *report)
{
	bool found = false;

	json_each_member(report->given,
					 [&](std::string_view name, std::string_view) { found = found || is_dispensable(report, name); });
	return found;
}

/* After a refusal, a report is read again without the fields that may have caused it. */
bool
is_dropped(const Report *report, std::string_view name)
{
	if (report->treatment == Treatment::extend)
		return std::ranges::count(std::span(report_fields, field_outcome + 1), name, &JsonField::name) == 0;
	if (report->refusal != nullptr)
		return std::ranges::count(std::span(report_fields, field_once + 1), name, &JsonField::name) == 0;
	return report->result_refusal != nullptr && is_dispensable(report, name);
}

NullableDatum
value_of_field(const JsonField &field, std::string_view json)
{
	constexpr Size max_digits = 18;

	/* by way of numeric, an offset would cost more than the rest of its report */
	if (field.type == INT8OID && json.size() <= max_digits &&
		json.find_first_not_of("0123456789") == std::string_view::npos)
		return {Int64GetDatum(strtoll(json.data(), nullptr, 10)), false};

	JsonbValue value = json_value_leniently(json);

	return json_field_value(&value, field, "field");
}

void
read_fields(const Report *report, NullableDatum *fields)
{
	if (!report->given.starts_with('{') && report->given != "null")
		raise_bad_report("a report must be a JSON object");
	std::fill_n(fields, field_count, NullableDatum{0, true});
	json_each_member(report->given, [&](std::string_view name, std::string_view json) {
		if (is_dropped(report, name))
			return;

		const Size index = json_field_index(name, report_fields, "field");

		fields[index] = value_of_field(report_fields[index], json);
	});
}

void
parse(Report *report)
{
	JobVerdict *verdict = &report->verdict;
	NullableDatum fields[field_count];

	read_fields(report, fields);
	for (const ReportField flag : {field_once, field_extra_attempt})
		fields[flag].isnull = !DatumGetBool(fields[flag].value);
	if (fields[field_lease].isnull)
		raise_null_argument("lease");
	*verdict = {DatumGetUUIDP(fields[field_id].value), DatumGetUUIDP(fields[field_lease].value),
				outcome_of(fields[field_outcome]), fields[field_error].value};
	if (report->treatment == Treatment::extend || report->treatment == Treatment::requeue)
		verdict->end = report->treatment == Treatment::extend ? DeliveryEnd::extend : DeliveryEnd::requeue;
	(void) json_option_choice(fields[field_start], "start", {"now", "alone"});
	report->offset = fields[field_offset].isnull ? -1 : DatumGetInt64(fields[field_offset].value);
	report->sends = json_array_read(json_in_text(fields, field_send), "send");
	report->results = fields[field_results].value;
	/* a refused report on a job is a failure, which rests on no commit */
	report->committed =
		report->refusal != nullptr && verdict->message_id != nullptr ? nullptr : json_in_text(fields, field_committed);
	if (!fields[field_offset].isnull && (report->offset < 0 || verdict->message_id != nullptr))
		raise_bad_report("offset must be that of a log's message");
	if (verdict->message_id == nullptr &&
		(has_any_from(fields, field_result) || !fields[field_once].isnull || verdict->end == DeliveryEnd::replace))
		raise_bad_report("this report is valid only for a job", "A report on a job needs its id.");
	if (verdict->end == DeliveryEnd::replace && report->sends.empty() && report->refusal == nullptr)
		raise_bad_report("outcome replace needs a job to send");
	if (verdict->end == DeliveryEnd::extend && !report->sends.empty())
		raise_bad_report("only the end of a delivery can send messages");
	/* a delay is often computed from a clock or another service's answer, and must not cost an attempt */
	if (!fields[field_delay].isnull)
		verdict->delay = std::clamp<int64>(
			interval_in_range(DatumGetIntervalP(fields[field_delay].value), "delay", PG_INT64_MIN, PG_INT64_MAX), 0,
			max_message_delay);
	if (!fields[field_ran_us].isnull)
		verdict->ran = std::clamp<int64>(DatumGetInt64(fields[field_ran_us].value), 0, max_message_delay);
	if (!fields[field_progress].isnull && verdict->end == DeliveryEnd::extend)
		verdict->progress = progress_checked(json_in_text(fields, field_progress));
	if (DatumGetBool(fields[field_once].value))
		verdict->phase = DeliveryPhase::once;
	else if (!json_option_flag(fields[field_started], true) && report->treatment != Treatment::start)
		verdict->phase = DeliveryPhase::unstarted;
	else if (report->treatment == Treatment::listed)
		verdict->phase = DeliveryPhase::taken;
	if (report->treatment == Treatment::keep_back || report->treatment == Treatment::requeue)
		verdict->phase = DeliveryPhase::unstarted;
	if (has_any_from(fields, field_message))
		verdict->revision = revision_of(fields, verdict->end);
	if (verdict->end == DeliveryEnd::complete)
	{
		verdict->handled_error = verdict->detail;
		verdict->lost_result = report->result_refusal != nullptr ? report->result_refusal->message : nullptr;
		verdict->detail = PointerGetDatum(json_in_text(fields, field_result));
	}
	else if (verdict->end == DeliveryEnd::postpone && verdict->detail != 0)
		verdict->detail = CStringGetTextDatum(psprintf("postponed: %s", TextDatumGetCString(verdict->detail)));
	else if (verdict->end == DeliveryEnd::interrupt && verdict->detail == 0)
		verdict->detail = CStringGetTextDatum("its worker stopped while it was running");
}

/* The type json has checked the text. */
void
read_reports(std::string_view json, LocalArray<Report> *reports)
{
	if (json_take(&json, '['))
		for (bool more = !json_take(&json, ']'); more; more = json_take(&json, ','))
			reports->append({json_take_value(&json)});
	else if (json_take_value(&json) != "null")
		raise_bad_report("reports must be a JSON array");
}

/* Repeating a refused report would not help, and dropping it would hide the reason. So the attempt fails with that. */
void
parse_as_failure(Report *report)
{
	JobVerdict *verdict = &report->verdict;
	const std::string_view error = field_json(report, field_error);
	const char *reason = psprintf("the worker's report was refused: %s", report->refusal->message);

	parse(report);
	if (verdict->end == DeliveryEnd::extend)
		raise_bad_report(report->refusal->message);
	if (error.starts_with('"'))
	{
		const JsonbValue own = json_value_leniently(error);

		reason = psprintf("%s; its error: %.*s", reason, own.val.string.len, own.val.string.val);
	}
	verdict->detail = CStringGetTextDatum(reason);
	verdict->is_refused = true;
	if (verdict->end != DeliveryEnd::fail)
		verdict->end = DeliveryEnd::retry;
}

/*
 * The outcome rests on work that this server lacks, so the delivery is undone instead. A handler that is still running
 * keeps its lease, but its heartbeat completes nothing.
 *
 * A failure stands, since the missing commit may be what has failed. In a log, though, it cannot pass over earlier
 * messages whose ack is lost, and is not theirs.
 */
void
discard_if_commit_lost(Report *report)
{
	JobVerdict *verdict = &report->verdict;
	const DeliveryEnd end = verdict->end;
	const bool is_failure = end == DeliveryEnd::retry || end == DeliveryEnd::fail || end == DeliveryEnd::replace;

	report->has_lost_commit = false;
	if ((is_failure && verdict->message_id != nullptr) ||
		!own_commits_are_lost(verdict->message_id, verdict->receipt, report->committed, end == DeliveryEnd::complete,
							  is_failure ? report->offset - 1 : PG_INT64_MAX))
		return;
	report->offset = -1;
	if (end == DeliveryEnd::extend)
		return;
	/* a handler that postpones has agreed to start again */
	*verdict = {.message_id = verdict->message_id,
				.receipt = verdict->receipt,
				.end = end == DeliveryEnd::postpone ? DeliveryEnd::requeue : DeliveryEnd::interrupt,
				.detail = CStringGetTextDatum(lost_commit),
				.phase = verdict->phase,
				.keeps_place = true};
	report->sends = {};
	report->results = 0;
	report->has_lost_commit = true;
}

/*
 * Once a handler has completed its job in a transaction, only that commit counts. If it has happened, the job is gone,
 * and the retry finds nothing. A completion with an error stands, since it discards the job on purpose.
 */
void
retry_if_rolled_back(Report *report)
{
	JobVerdict *verdict = &report->verdict;

	report->is_rolled_back = verdict->message_id != nullptr && verdict->end == DeliveryEnd::complete &&
							 verdict->handled_error == 0 && own_commits_have_completion(report->committed);
	if (!report->is_rolled_back)
		return;
	*verdict = {.message_id = verdict->message_id,
				.receipt = verdict->receipt,
				.end = DeliveryEnd::retry,
				.detail = CStringGetTextDatum(rolled_back),
				.phase = verdict->phase,
				.is_refused = true};
	report->sends = {};
	report->results = 0;
}

/* Only jobs can be sent: a push is written at the commit, when it is too late to refuse one report. */
void
send(Jsonb *message)
{
	const Name queue = jsonb_string(message, "queue");

	if (queue.data == nullptr)
		raise_bad_report("each element of send must be an object with the name of a queue");
	/* in a cluster, one node has all the keys of a queue */
	if (jsonb_member(message, "key") != nullptr || jsonb_member(message, "dedup_key") != nullptr)
		node_check_bucket(queue, name_from_cstring("Default"));
	(void) sql_call("SELECT queen.enqueue_many($1, pg_catalog.jsonb_build_array($2))",
					{{TEXTOID, name_datum(queue)}, {JSONBOID, JsonbPGetDatum(jsonb_without(message, "queue"))}});
}

/* Sends come last, because they may reuse the dedup_key of the job that has ended. */
void
apply(FunctionCallInfo fcinfo, std::span<Report> reports, const Lessee *worker)
{
	LocalArray<JobVerdict> jobs = {};
	HeldLease held;
	int next = 0;

	jobs.reserve((int) reports.size());
	for (Report &report : reports)
	{
		CHECK_FOR_INTERRUPTS();
		if (report.treatment == Treatment::skip)
			continue;
		(report.refusal == nullptr ? parse : parse_as_failure)(&report);
		discard_if_commit_lost(&report);
		retry_if_rolled_back(&report);
		report.verdict.answer = {};
		if (report.verdict.message_id != nullptr)
			jobs.append(report.verdict);
	}
	if (jobs.count > 0)
	{
		check_receipt_right(fcinfo);
		deliveries_end({jobs.items, (Size) jobs.count}, worker);
	}
	for (Report &report : reports)
	{
		if (report.treatment == Treatment::skip)
			continue;

		JobVerdict *verdict = &report.verdict;
		const LeaseReport of_log = {verdict->receipt, verdict->end,
									report.offset,	  (text *) DatumGetPointer(verdict->detail),
									verdict->delay,	  verdict->phase};

		if (verdict->message_id != nullptr)
			*verdict = jobs.items[next++];
		else
			verdict->answer = lease_report(&held, &of_log, worker);
		report.is_undrained =
			verdict->message_id == nullptr && verdict->answer.queue_id != 0 && !lease_has_drained(&held);
		if (verdict->answer.is_void)
			continue;
		if (report.results != 0 && verdict->answer.status >= ReportStatus::held)
			results_write(TextDatumGetCString(report.results),
						  {verdict->job_queue_id, uuid_from_datum(UUIDPGetDatum(verdict->message_id))});
		if (verdict->answer.status >= ReportStatus::done)
			std::ranges::for_each(report.sends, send);
	}
	lease_close(&held);
}

/* A quota may stay exceeded for good, and the job would show no reason for its wait. */
bool
is_worth_repeating(const ErrorData *error)
{
	return error_is_passing(error) && error->sqlerrcode != ERRCODE_CONFIGURATION_LIMIT_EXCEEDED;
}

/* Halving finds the reports that fail in few subtransactions. */
void
apply_apart(FunctionCallInfo fcinfo, std::span<Report> reports, const Lessee *worker, bool is_first = false)
{
	const auto apply_all = [&] { apply(fcinfo, reports, worker); };
	/* thousands of reports may meet the same lock, and heartbeats wait for them */
	const ErrorData *error = is_first ? try_without_waiting(apply_all) : try_without_waiting(apply_all, 1);
	Report *report = reports.data();

	if (error != nullptr && reports.size() > 1)
	{
		apply_apart(fcinfo, reports.first(reports.size() / 2), worker);
		apply_apart(fcinfo, reports.subspan(reports.size() / 2), worker);
	}
	else if (error != nullptr && (!is_worth_repeating(error) || is_heartbeat(report)) &&
			 report->result_refusal == nullptr && report->refusal == nullptr && has_dispensable_field(report))
	{
		/* the work must not be repeated for the sake of its result, nor lose its lease over its progress */
		report->result_refusal = error;
		apply_apart(fcinfo, reports, worker);
	}
	else if (error != nullptr)
	{
		report->verdict.answer = {is_worth_repeating(error) ? ReportStatus::locked : ReportStatus::invalid};
		if (report->refusal != nullptr)
			return;
		report->refusal = error;
		if (!is_worth_repeating(error))
			apply_apart(fcinfo, reports, worker);
	}
}

void
write_answer(JsonWriter *out, const Report *report)
{
	const ReportAnswer *answer = &report->verdict.answer;
	const bool is_undone = (report->has_lost_commit || answer->is_void) && answer->status == ReportStatus::done;

	out->open(nullptr, '{');
	out->string("status", status_words[(int) (is_undone ? ReportStatus::lost : answer->status)]);
	out->flag("start", report->treatment == Treatment::start && answer->status == ReportStatus::held);
	if (answer->status == ReportStatus::retrying)
		out->integer("delay_ms", answer->time / 1000);
	else if (answer->status == ReportStatus::held && report->treatment != Treatment::skip)
		out->integer("lease_ms", answer->time / 1000);
	if (is_undone || (report->has_lost_commit && answer->status == ReportStatus::dead))
	{
		ErrorData error = {};

		error.sqlerrcode = errcode_lease_lost;
		error.message = psprintf("%s, so it is %s", answer->is_void ? void_lease_reason : lost_commit,
								 is_undone ? "delivered again" : "a dead letter");
		out->error(&error);
	}
	else if (report->is_rolled_back &&
			 (answer->status == ReportStatus::retrying || answer->status == ReportStatus::dead))
	{
		ErrorData error = {};

		error.sqlerrcode = ERRCODE_TRANSACTION_ROLLBACK;
		error.message = pstrdup(rolled_back);
		out->error(&error);
	}
	else if (const ErrorData *error = report->refusal != nullptr ? report->refusal : report->result_refusal)
		out->error(error);
	out->close('}');
}

/* See Holding. 0 if the report has no lease. */
uint64
lease_bit(std::string_view lease)
{
	return lease.empty() ? 0
						 : UINT64CONST(1) << hash_bytes((const unsigned char *) lease.data(), (int) lease.size()) % 64;
}

/* Decide what is done with each heartbeat, without parsing any. Returns whether a report is left to apply. */
bool
sort_out(LocalArray<Report> *reports, Holding *holding, bool is_working)
{
	Report *first_waiting = nullptr;

	for (Report &report : *reports)
	{
		std::string_view outcome, start, started;
		uint64 bit = 0;
		bool carries_more = false;

		/* a backlog has only outcomes */
		if (report.given.find("\"extend\"") == std::string_view::npos)
			continue;
		json_each_member(report.given, [&](std::string_view name, std::string_view json) {
			if (name == "lease")
				bit = lease_bit(json);
			else if (name == "outcome" || name == "start" || name == "started")
				(name == "outcome" ? outcome : name == "start" ? start : started) = json;
			else
				carries_more |= name != "id" && name != "once" && name != "committed" && json != "null";
		});
		if (outcome != "\"extend\"" || bit == 0)
			continue;
		report.verdict.answer = {ReportStatus::held};
		if (start == "\"alone\"" && !is_working)
			report.treatment = Treatment::requeue;
		else if (start == "\"alone\"")
		{
			report.treatment = (holding->due & bit) != 0 ? Treatment::keep_back : Treatment::skip;
			if (holding->waiting++ == 0)
				first_waiting = &report;
		}
		else
		{
			holding->running += started != "false";
			if (!start.empty() && start != "null")
				report.treatment = Treatment::start;
			else if (!carries_more)
				report.treatment = (holding->due & bit) != 0 ? Treatment::listed : Treatment::skip;
		}
	}
	if (first_waiting != nullptr && (holding->running == 0 || holding->has_waited_long))
	{
		first_waiting->treatment = Treatment::start;
		holding->starts_alone = true;
	}
	return std::ranges::any_of(*reports, [](const Report &report) { return report.treatment != Treatment::skip; });
}

/* The obstacle may be in what the outcome sends, and last longer than its lease. */
void
extend_if_locked(FunctionCallInfo fcinfo, const Report &report, const Lessee *worker)
{
	Report heartbeat = {report.given, Treatment::extend};

	if (report.verdict.answer.status == ReportStatus::locked && !is_heartbeat(&report))
		(void) try_without_waiting([&] { apply(fcinfo, {&heartbeat, 1}, worker); }, 1);
}

/* Returns whether the worker must hear of the answer at once. It only forgets an outcome that is lost. */
bool
note_holding(Holding *holding, const Report &report)
{
	const ReportAnswer *answer = &report.verdict.answer;

	holding->held += answer->status == ReportStatus::held || answer->status == ReportStatus::locked;
	if (answer->status == ReportStatus::locked)
		holding->locked |= lease_bit(field_json(&report, field_lease));
	if (answer->interval != 0)
		holding->interval = Min(holding->interval, answer->interval);
	if (answer->status == ReportStatus::held)
		/* a short lease would run out at the worker while this call sleeps */
		return report.treatment == Treatment::start ||
			   (report.treatment != Treatment::skip && answer->time < 10 * answer->interval);
	if (answer->status == ReportStatus::lost)
		return is_heartbeat(&report);
	return answer->status == ReportStatus::done ? report.treatment == Treatment::requeue || answer->is_void
												: answer->status != ReportStatus::locked;
}

} // namespace

Reported
reports_apply(FunctionCallInfo fcinfo, int argno, const Lessee *worker, bool is_working, JsonWriter *out,
			  Holding *holding)
{
	LocalArray<Report> reports = {};
	Reported reported = {};

	if (!PG_ARGISNULL(argno))
		read_reports(varlena_bytes(PG_GETARG_DATUM(argno)), &reports);
	if (holding != nullptr ? sort_out(&reports, holding, is_working) : reports.count > 0)
	{
		/* wait for VACUUM FULL and its like once, and not a little for each report */
		const bool is_job = !field_json(reports.items, field_id).empty();

		table_close(open_table(is_job ? Table::messages : Table::log_cursors, RowExclusiveLock), NoLock);
		apply_apart(fcinfo, {reports.items, (Size) reports.count}, worker, true);
	}
	reported.count = reports.count;
	out->open("answers", '[');
	for (const Report &report : reports)
	{
		const ReportAnswer *answer = &report.verdict.answer;

		write_answer(out, &report);
		if (holding != nullptr)
		{
			holding->must_answer |= note_holding(holding, report);
			if (holding->due == all_heartbeats)
				extend_if_locked(fcinfo, report, worker);
		}
		reported.has_news |= report.has_lost_commit || answer->is_void ||
							 (answer->status != ReportStatus::done && answer->status != ReportStatus::held);
		/* a worker whose slots are full asks for nothing, and its sessions may be newer than its leases */
		if (is_working && answer->held_queue_id != 0)
			consumer_note(answer->held_queue_id, answer->held_group_id);
		if (answer->queue_id != 0)
			reported.queues.append(answer->queue_id);
		if (answer->queue_id != 0 && report.is_undrained)
			reported.leases.append(lease_unpack(report.verdict.receipt));
	}
	out->close(']');
	std::ranges::sort(reported.queues);
	return reported;
}

} // namespace queen
