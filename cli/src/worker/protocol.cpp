/*
 * protocol.cpp: the calls of the workers' protocol. See protocol.h.
 */
#include "worker/protocol.h"

#include <fmt/format.h>

#include <climits>
#include <cstring>

#include "base/text.h"
#include "cluster/bucket_map.h"
#include "base/json_parts.h"
#include "worker/jsonb_text.h"
#include "worker/results.h"
#include "worker/signature.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

constexpr size_t longest_name = 255;
constexpr size_t longest_progress = 200;
constexpr size_t longest_trace_header = 512;
constexpr size_t longest_needs = size_t{16} << 20;

std::string
json_string(std::string_view text)
{
	std::string json;

	append_json_string(json, text);
	return json;
}

/* A late result does not count: the cancellation may have ended a commit's wait for the synchronous standby. */
Result
run_in_time(Connection &connection, const Statement &statement, std::chrono::seconds limit = statement_limit)
{
	const Clock::time_point deadline = Clock::now() + limit;

	connection.time_limit = limit;
	try
	{
		if (Result result = connection.run_prepared(statement); Clock::now() < deadline)
			return result;
	}
	catch (const Error &)
	{
		if (Clock::now() < deadline)
			throw;
	}
	throw ConnectionError(fmt::format("the server did not answer within {} s", limit.count()));
}

/*
 * A message may be stored as its sender has written it, and handlers get it as jsonb prints it: on one line, and the same
 * after a retry of its dead letter. It is leased already, so one that the server cannot convert is only put on one line.
 */
void
normalize(Connection &connection, std::string &json)
{
	/* jsonb sorts names by their bytes in the database's encoding */
	const auto is_ascii = [](char byte) { return (byte & 0x80) == 0; };

	if (OptionalText text = jsonb_text(json);
		text && (connection.server_encoding() == "UTF8" || std::ranges::all_of(*text, is_ascii)))
		return json.swap(*text);
	try
	{
		json = run_in_time(connection, Statement("SELECT $1::jsonb", json)).value().text();
	}
	catch (const Error &error)
	{
		if (error.sqlstate.empty())
			throw;
		std::erase_if(json, [](char byte) { return byte == '\n' || byte == '\r'; });
	}
}

/* An object by the jobs' names, or nothing if there are none. */
std::string
read_needs(Connection &connection, const Delivery &delivery)
{
	std::string members;

	for (OptionalText after; members.size() <= longest_needs;)
	{
		const Result found = run_in_time(
			connection,
			Statement("SELECT outcome, result FROM queen.await_step($1, $2, 'needs', NULL, jsonb_build_object('wait', "
					  "false, 'after', $3::uuid))",
					  delivery.message_id, delivery.lease, after));

		if (found[0]["result"].is_null())
			throw Error("the server says " + found[0]["outcome"].text());

		const JsonParts page(found[0]["result"].view());

		for (const JsonPart &job : page.list("jobs"))
			members +=
				fmt::format("{}{}: {}", members.empty() ? "{" : ", ", JsonParts(job.json)["name"].json, job.json);
		if (page["resume_after"].is_null() && members.size() <= longest_needs)
			return members.empty() ? "" : members + "}";
		after = page["resume_after"].text();
	}
	throw Error("they exceed 16 MB");
}

/* The job is leased already, and its trouble must not cost the other deliveries. */
void
add_needs(Connection &connection, Delivery &delivery)
{
	try
	{
		delivery.needs = read_needs(connection, delivery);
	}
	catch (const Error &error)
	{
		if (error.status != ExitStatus::failed)
			throw;
		delivery.needs_error = error.what();
	}
}

/* Senders can set any header, and these go on into variables and HTTP headers. */
std::string
trace_header(const JsonPart &header)
{
	const std::string text = header.text();
	const auto is_printable = [](char byte) { return byte >= ' ' && byte <= '~'; };

	return text.size() <= longest_trace_header && std::all_of(text.begin(), text.end(), is_printable) ? text : "";
}

std::string
first_characters(const std::string &text, size_t count)
{
	std::string_view rest = text;

	for (; count > 0 && !rest.empty(); count--)
		take_character(rest);
	return text.substr(0, text.size() - rest.size());
}

Delivery
delivery_of(const JsonParts &fields)
{
	const bool is_job = fields["partition"].is_null();
	/* a partition's fields are arrays, of one element each */
	const auto field = [&](const char *of_job, const char *of_partition) {
		return is_job ? fields[of_job] : fields[of_partition].is_null() ? JsonPart() : fields.list(of_partition).at(0);
	};
	const JsonPart id = field("id", "ids");
	const JsonPart idempotency_key = field("idempotency_key", "idempotency_keys");
	const JsonPart message = field("message", "messages");
	const JsonPart payload = field("payload", "payloads");
	const JsonPart headers = field("headers", "headers");
	const JsonParts header(headers.json);
	const JsonPart type = header["queen_type"];
	const std::string traceparent = trace_header(header["traceparent"]);

	return {
		.queue = fields["queue"].text(),
		.message_id = id.text(),
		.idempotency_key = (idempotency_key.is_null() ? id : idempotency_key).text(),
		.attempt = fields["attempt"].text(),
		.type = is_job && type.json.starts_with('"') ? first_characters(type.text(), longest_name) : "",
		.key = is_job ? first_characters(header["queen_key"].text(), longest_name) : "",
		.group = fields["group"].text(),
		.partition = fields["partition"].text(),
		.offset = fields["offset"].text(),
		.headers = headers.is_null() ? "{}" : headers.text(),
		.traceparent = traceparent,
		.tracestate = traceparent.empty() ? "" : trace_header(header["tracestate"]),
		.body =
			payload.is_null() ? std::string(message.is_null() ? "null" : message.json) : from_base64(payload.text()),
		.is_json = payload.is_null(),
		.is_needed = fields["is_needed"].is_true(),
		.has_steps = fields["has_steps"].is_true(),
		.is_before_update = field("before_update", "before_update").is_true(),
		.lease = fields["lease"].text(),
		.lease_time = Milliseconds(fields["lease_ms"].integer()),
		.report_time = Milliseconds(fields["report_ms"].integer()),
		.time_limit = Milliseconds(fields["time_limit_ms"].integer()),
		.alone_time = Milliseconds(fields["alone_ms"].integer()),
		.is_last = fields["is_last"].is_true(),
	};
}

const char *
outcome_word(Verdict::Kind kind)
{
	switch (kind)
	{
		case Verdict::completed:
			return "complete";
		case Verdict::failed:
			return "retry";
		case Verdict::hopeless:
		case Verdict::gone:
			return "fail";
		case Verdict::interrupted:
			return "interrupt";
		case Verdict::unstarted:
		case Verdict::broken:
			return "requeue";
		default:
			return "postpone";
	}
}

std::string
storable_text(Connection &connection, std::string_view words)
{
	std::string text = for_terminal(words, true);

	/* another encoding may lack some of its characters */
	if (connection.server_encoding() != "UTF8")
		std::replace_if(
			text.begin(), text.end(), [](char byte) { return (byte & 0x80) != 0; }, '?');
	return text;
}

std::optional<double>
amount_in(std::string_view word)
{
	const std::optional<double> amount = parsed<double>(word);

	return amount >= 0 && amount <= 1e18 ? amount : std::nullopt;
}

/* The words are "DONE/TOTAL TEXT" or "DONE TEXT". Any others are all text. */
std::string
json_of_progress(Connection &connection, std::string_view words)
{
	const std::string_view first = words.substr(0, words.find_first_of(" \t"));
	const size_t slash = first.find('/');
	const std::optional<double> done = amount_in(first.substr(0, slash));
	const std::optional<double> total = slash == first.npos ? std::nullopt : amount_in(first.substr(slash + 1));
	std::string members;

	if (done && (total || slash == first.npos))
	{
		members = fmt::format(",\"done\":{}", *done) + (total ? fmt::format(",\"total\":{}", *total) : "");
		words = without_blanks(words.substr(first.size()));
	}
	if (!words.empty())
		members += ",\"text\":" + json_string(first_characters(storable_text(connection, words), longest_progress));
	return "{" + members.erase(0, 1) + "}";
}

/* Such a result could fail the whole statement. */
void
drop_unstorable_result(Connection &connection, Verdict &verdict, const Delivery &delivery)
{
	try
	{
		if (delivery.is_needed || connection.server_encoding() != "UTF8" ||
			verdict.result.find("\\u0000") != std::string::npos)
			run_in_time(connection, Statement("SELECT $1::jsonb IS NULL", verdict.result));
	}
	catch (const Error &error)
	{
		if (!error.sqlstate.starts_with("22") && error.sqlstate != "0A000")
			throw;
		verdict = without_result(delivery, "has a character or number that the database cannot store");
	}
}

std::string
json_of_reports(Connection &connection, const std::vector<Report> &reports)
{
	std::string json;

	for (const auto &[lease, kind] : reports)
	{
		Verdict &verdict = lease->verdict;

		if (kind == Report::verdict && !verdict.result.empty())
			drop_unstorable_result(connection, verdict, lease->delivery);
		/* the server reads completions fastest with their fields in this order */
		json += json.empty() ? "{" : ",{";
		if (lease->delivery.is_job())
			json += "\"id\":" + json_string(lease->delivery.message_id) + ",";
		json += fmt::format(R"("lease":"{}","outcome":"{}")", lease->delivery.lease,
							kind == Report::verdict ? outcome_word(verdict.kind) : "extend");
		if (kind == Report::unstarted)
			json += ",\"started\":false";
		if (kind == Report::start_alone)
			json += R"(,"start":"alone")";
		if (kind == Report::heartbeat && !lease->progress.unsent.empty())
			json += ",\"progress\":" + json_string(json_of_progress(connection, lease->progress.unsent));
		if (kind == Report::verdict && lease->delivery.is_job() && lease->duration.count() > 0)
			json += fmt::format(",\"ran_us\":{}", lease->duration / 1us);
		if (kind == Report::verdict && !verdict.error.empty())
			json += ",\"error\":" + json_string(storable_text(connection, verdict.error));
		if (kind == Report::verdict && !verdict.result.empty())
			json += ",\"result\":" + json_string(verdict.result);
		if (kind == Report::verdict && verdict.delay)
			json += fmt::format(",\"delay\":{:.3f}", std::chrono::duration<double>(*verdict.delay).count());
		json += '}';
	}
	return "[" + json + "]";
}

} // namespace

Reply
reply_of(const Result &result)
{
	const JsonParts fields(result.value().view());
	Reply reply = {.rest = Milliseconds(fields["again_ms"].integer()),
				   .has_more = fields["more"].is_true(),
				   .is_ready = fields["is_ready"].is_true(),
				   .is_alone = fields["alone"].is_true(),
				   .is_pooled = fields["pooled"].is_true(),
				   .must_declare = fields["declare"].is_true()};

	for (const JsonPart &part : fields.list("answers"))
	{
		const JsonParts answer(part.json);

		reply.answers.push_back({answer["status"].text(), Milliseconds(answer["lease_ms"].integer()),
								 answer["start"].is_true(), answer["error"].text()});
	}
	for (const JsonPart &part : fields.list("deliveries"))
		reply.deliveries.push_back(delivery_of(JsonParts(part.json)));
	for (const JsonPart &part : fields.list("problems"))
	{
		const JsonParts problem(part.json);
		Error error(problem["error"].text(), problem["hint"].text());

		error.sqlstate = problem["sqlstate"].text();
		reply.problems.emplace(problem["queue"].text(), error);
	}
	return reply;
}

WorkerIdentity::WorkerIdentity() : id(random_uuid())
{
}

Protocol::Protocol(const WorkerOptions &options, const WorkerIdentity &identity, std::optional<int> node)
	: options_(options), identity_(identity), node_(node)
{
}

std::string
Protocol::source(const std::string &queue, bool of_any_kind) const
{
	return fmt::format(R"({{"queue":{},"group":{},"any_kind":{}{}}})", json_string(queue),
					   json_string(options_.group_name()), of_any_kind,
					   options_.starts_at_end ? R"(,"start":"latest")" : "");
}

Reply
Protocol::declare(Connection &connection)
{
	char host[HOST_NAME_MAX + 1] = "";
	std::string sources;

	gethostname(host, HOST_NAME_MAX);
	for (const std::string &queue : options_.queues)
		sources += (sources.empty() ? "" : ",") + source(queue, true);

	const char *name = PQparameterStatus(connection.get(), "application_name");
	const std::string declaration = fmt::format(
		R"({{"name":{},"host":{},"pid":{},"library":"queen work","version":"{}","slots":{},"sources":[{}]{}}})",
		json_string(name != nullptr ? name : "queen"), json_string(host), getpid(), QUEEN_VERSION, options_.concurrency,
		sources, options_.retries ? ",\"defaults\":" + json_string(*options_.retries) : "");
	const std::string options = fmt::format(R"({{"repeat":{},"uptime":{},"on_node":{}}})", has_declared_,
											(Clock::now() - identity_.started_at) / 1s, node_.has_value());
	const Result result =
		run_in_time(connection, Statement("SELECT queen.worker_declare($1, declaration => $2, options => $3)",
										  identity_.id, declaration, options));

	has_declared_ |= JsonParts(result.value().view())["done"].is_true();
	return reply_of(result);
}

Statement
Protocol::subscription(const std::string &queue) const
{
	return Statement("SELECT queen_cluster.worker_declare($1, declaration => $2)", identity_.id,
					 "{\"sources\":[" + source(queue, false) + "]}");
}

/* A server that is no longer this node refuses a call that would take something. */
Statement
Protocol::queues_of(const Call &call) const
{
	if (!node_ || call.slots == 0)
		return Statement().array(options_.queues);
	return Statement("array_prepend($1, $2::text[])", routed_queue(options_.queues[0], node_),
					 std::vector(options_.queues.begin() + 1, options_.queues.end()));
}

std::string
Protocol::options_of(Connection &connection, const Call &call) const
{
	constexpr const char *stages[] = {"working", "stopping", "stopped"};
	std::string json =
		fmt::format(R"({{"take":{},"seen":{},"state":"{}","backend_pid":{},"any_kind":true,"inline":true)", call.take,
					call.seen, stages[call.stage], PQbackendPID(connection.get()));
	std::string limits;

	for (const auto &[queue, slots] : call.shares)
		limits += fmt::format(R"(,{{"queue":{},"group":{},"slots":{}}})", json_string(queue),
							  json_string(options_.group_name()), slots);
	if (!limits.empty())
		json += ",\"limits\":[" + limits.substr(1) + "]";
	if (call.looks)
		json += ",\"look\":true";
	if (options_.pace_ms)
		json += fmt::format(",\"pace_ms\":{}", *options_.pace_ms);
	return json + "}";
}

Reply
Protocol::wait(Connection &connection, const Call &call) const
{
	/* without a slot, a call does not even look; it would read the default of a missing argument each time */
	const Statement statement =
		Statement("CALL queen.worker_wait($1, $2, $3, $4, $5, $6, $7, NULL)", identity_.id, queues_of(call),
				  std::vector(options_.queues.size(), options_.group_name()),
				  std::to_string(call.looks ? 1 : call.slots), json_of_reports(connection, call.reports),
				  fmt::format("{} ms", call.timeout.count()), options_of(connection, call));
	Reply reply = reply_of(
		run_in_time(connection, statement, statement_limit + std::chrono::floor<std::chrono::seconds>(call.timeout)));

	for (Delivery &delivery : reply.deliveries)
	{
		if (delivery.is_json)
			normalize(connection, delivery.body);
		if (!delivery.is_job())
			normalize(connection, delivery.headers);
		if (delivery.has_steps && options_.reads_needs)
			add_needs(connection, delivery);
	}
	return reply;
}

void
Protocol::wake(Connection &connection) const
{
	run_in_time(connection, Statement(R"(SELECT queen.worker_report($1, NULL, '{"wake": true}'))", identity_.id));
}

} // namespace queen::cli
