/*
 * work.cpp: the command "work", and its log.
 */
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <cstring>
#include <ctime>
#include <set>
#include <utility>

#include "base/signals.h"
#include "base/text.h"
#include "ui/health_server.h"
#include "command/command.h"
#include "input/stream.h"
#include "output/terminal.h"
#include "output/units.h"
#include "worker/endpoint.h"
#include "worker/program.h"
#include "worker/worker.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

std::vector<std::string>
lines_of(const std::string &path)
{
	Stream file(path, Unpack::no);
	std::vector<std::string> lines;

	file.longest = size_t{1} << 20;
	while (const auto line = file.next_line())
		if (!line->text.empty())
			lines.emplace_back(line->text);
	if (lines.empty())
		throw UsageError("file \"" + path + "\" is empty");
	return lines;
}

HandlerFactory
handlers_of(const Arguments &arguments, Log &log)
{
	if (arguments.has("url") == !arguments.program.empty())
		throw UsageError(
			arguments.has("url") ? "a program and --url cannot be used together"
								 : "there is neither a program nor a URL",
			"Put two hyphens before a program, as in \"queen work QUEUE -- PROGRAM\", or use \"queen work QUEUE --url URL\".");
	for (const char *option : {"header", "secret-file", "on-429", "needs"})
		if (arguments.has(option) && !arguments.has("url"))
			throw UsageError(fmt::format("option --{} needs --url", option));
	if (!arguments.has("url"))
		return program_handlers(arguments.program, log);

	EndpointOptions endpoint = {.url = *arguments.text("url"), .needs = arguments.text("needs")};

	for (const std::string &header : arguments.all("header"))
		for (const std::string &line : header.starts_with('@') ? lines_of(header.substr(1)) : std::vector{header})
			endpoint.headers.push_back(line);
	if (arguments.has("secret-file"))
		endpoint.secrets = fmt::format("{}", fmt::join(lines_of(*arguments.text("secret-file")), " "));
	else if (const char *secrets = std::getenv("QUEEN_WEBHOOK_SECRET"))
		endpoint.secrets = secrets;
	return endpoint_handlers(endpoint);
}

/* In UTC, or as the time of day here. */
std::string
time_now(bool in_full)
{
	timespec now = {};
	std::tm parts = {};
	char text[32];

	clock_gettime(CLOCK_REALTIME, &now);
	std::strftime(text, sizeof(text), in_full ? "%FT%T" : "%T",
				  (in_full ? gmtime_r : localtime_r)(&now.tv_sec, &parts));
	return in_full ? fmt::format("{}.{:03}+00:00", text, now.tv_nsec / 1000000) : text;
}

std::string
json_line(const Lease &lease, const char *outcome)
{
	const Delivery &delivery = lease.delivery;
	std::string line = "{\"time\":\"" + time_now(true) + "\"";
	const auto add = [&](const char *name, const std::string &value, bool is_text = true) {
		((line += ",\"") += name) += "\":";
		if (is_text && !value.empty())
			append_json_string(line, value);
		else
			line += value.empty() ? "null" : value;
	};

	add("queue", delivery.queue);
	add("message_id", delivery.message_id);
	add("key", delivery.key);
	add("consumer_group", delivery.group);
	add("partition", delivery.partition);
	add("msg_offset", delivery.offset, false);
	add("attempt", delivery.attempt, false);
	add("outcome", outcome);
	add("duration", fmt::format("{:.6f}", std::chrono::duration<double>(lease.duration).count()), false);
	add("error", lease.verdict.error);
	add("type", delivery.type);
	return line + "}\n";
}

std::string
text_line(const Lease &lease, const char *outcome)
{
	const Delivery &delivery = lease.delivery;
	const std::string_view word = outcome;
	const Colour colour = word == "completed" ? Colour::green : word == "dead" ? Colour::red : Colour::yellow;
	const std::string place = delivery.is_job() ? delivery.key : delivery.partition + "@" + delivery.offset;
	const auto column = [](const std::string &text) { return text.empty() ? "" : "  " + for_terminal(text); };

	return time_now(false) + "  " + coloured(fmt::format("{:9}", word), colour) + column(delivery.queue) +
		   column(delivery.message_id) + column(delivery.type) + column(place) +
		   column(human_duration(std::chrono::duration<double>(lease.duration).count())) +
		   column(delivery.attempt != "1" || word == "failed" ? "attempt " + delivery.attempt : "") +
		   column(std::string(error_headline(lease.verdict.error))) + "\n";
}

/* The manual of 1.4 tells users to pass this. A worker that had it derived its idempotency keys before the update, too. */
bool
has_defaults_option(const Arguments &arguments)
{
	const char *inherited = std::getenv("QUEEN_DEFAULTS");
	const std::string value = arguments.text("defaults").value_or(inherited != nullptr ? inherited : "");

	if (value != "1.4" && (!value.empty() || arguments.has("defaults")))
		throw UsageError(fmt::format("invalid value \"{}\" for {}", value,
									 arguments.has("defaults") ? "option --defaults" : "QUEEN_DEFAULTS"),
						 "It is no longer needed: remove it.");
	return !value.empty();
}

std::optional<int>
pace_of_environment()
{
	const char *text = std::getenv("QUEEN_PACE");

	if (text == nullptr || *text == '\0')
		return std::nullopt;

	const std::optional<int> pace = parsed<int>(text);

	if (!pace || pace < 0 || pace > 1000)
		throw UsageError(fmt::format("invalid value \"{}\" for QUEEN_PACE", text),
						 "Give a number of milliseconds from 0 to 1000.");
	return pace;
}

/* A worker may be deployed before the extension is updated. Returns null if it is stopped while it waits for that. */
std::unique_ptr<Connection>
connect_when_updated(const Arguments &arguments, Log &log, Health &health)
{
	for (bool is_waiting = false; !is_waiting || sleep_unless_stopped(1s);)
	{
		try
		{
			return arguments.connect();
		}
		catch (const UpdateNeeded &error)
		{
			if (arguments.has("until-empty") || arguments.has("max-messages"))
				throw;
			if (!std::exchange(is_waiting, true))
				log.warn(fmt::format("{}; waiting for the update. {}", error.what(), error.hint));
		}
		catch (const Error &error)
		{
			/* an upgrade restarts the server */
			if (!is_waiting || error.status == ExitStatus::failed)
				throw;
		}
		health.note_turn("the extension is too old; waiting for ALTER EXTENSION UPDATE", false);
	}
	return nullptr;
}

ExitStatus
run_work(const Arguments &arguments)
{
	const bool is_json =
		arguments.has("format") ? arguments.choice("format", {"table", "ndjson"}) == "ndjson" : !output_is_terminal();
	Log log;
	WorkerOptions options = {
		.group = arguments.text("group"),
		.starts_at_end = arguments.choice("start", {"earliest", "latest"}) == "latest",
		.concurrency = static_cast<size_t>(arguments.integer("concurrency", 1, 1, 10000)),
		.max_messages = arguments.integer("max-messages", INT64_MAX, 1, INT64_MAX),
		.until_empty = arguments.has("until-empty"),
		.stop_timeout = arguments.duration("stop-timeout", 25s),
		.timeout = arguments.has("timeout") ? std::optional(arguments.duration("timeout", 0s)) : std::nullopt,
		.pace_ms = pace_of_environment(),
		.posts_to_url = arguments.has("url"),
		.reads_needs = arguments.choice("needs", {"header", "body", "none"}) != "none",
		.results = arguments.choice("results", {"all", "needed", "none"}),
		.retries = arguments.has("retries") ? OptionalText(arguments.choice("retries", {"standard", "unlimited"}))
											: std::nullopt,
		.derived_keys_before_update = has_defaults_option(arguments),
		.pauses_keys = arguments.has("on-429")
						   ? std::optional(arguments.choice("on-429", {"pause-all", "pause-key"}) == "pause-key")
						   : std::nullopt,
		.make_handler = handlers_of(arguments, log),
		.describe = is_json ? json_line : text_line,
	};
	Health health;
	std::optional<ui::HealthServer> health_server;

	if (const char *address = std::getenv("QUEEN_HEALTH"); address != nullptr && *address != '\0')
		health_server.emplace(address, health);

	catch_hangup();
	catch_quiet_signal();

	std::unique_ptr<Connection> connection = connect_when_updated(arguments, log, health);
	std::set<std::string> seen;

	if (!connection)
		return ExitStatus::ok;
	options.connection = arguments.connection_options();
	for (const std::string &queue : arguments.operands)
		if (seen.insert(queue).second)
			options.queues.push_back(queue);
	if (!is_json)
		note(fmt::format("queen: taking messages from {}database \"{}\"", connection->is_proxy() ? "the nodes of " : "",
						 PQdb(connection->get())));
	run_worker(std::move(connection), options, log, health);
	return ExitStatus::ok;
}

const CommandEntry work_entry({
	.name = "work",
	.section = Section::serve,
	.operands = "QUEUE... {-- PROGRAM [ARGUMENT]... | --url URL}",
	.least_operands = 1,
	.most_operands = any_number,
	.summary = "run a program or call a URL for each message",
	.description =
		"Takes messages from queues of either kind, in fair shares, and runs a program or calls a URL for each. The "
		"messages of a partition are handled one after the other, in order. The worker extends leases for as long as the "
		"work takes, stops work whose job is cancelled or whose lease is lost, reconnects, and prints a line for each "
		"message. A message may be delivered twice, but its idempotency key stays the same unless the message is corrected.\n"
		"A program gets the message on standard input, and QUEEN_QUEUE, QUEEN_MESSAGE_ID, QUEEN_IDEMPOTENCY_KEY, "
		"QUEEN_ATTEMPT, QUEEN_CONTENT_TYPE, QUEEN_HEADERS, QUEEN_TYPE, QUEEN_KEY, QUEEN_GROUP, QUEEN_PARTITION, QUEEN_OFFSET, "
		"QUEEN_TRACEPARENT and QUEEN_TRACESTATE in its environment. Exit status 0 completes the message, 65 makes it a dead "
		"letter at once, and any other has it retried, with an error that is taken from standard error. A line such as "
		"\"queen-progress: 40/100 some text\" there says how far a job is.\n"
		"A URL gets a POST. Status 2xx completes the message, 410 or 422 makes it a dead letter at once, and any other has it "
		"retried; Retry-After says when. While the URL cannot be reached, or answers 429, 502, 503 or 504, the worker "
		"pauses and uses up no attempts. With a secret from --secret-file or QUEEN_WEBHOOK_SECRET, requests are signed as "
		"in Standard Webhooks.\n"
		"JSON of up to 1 MB is the job's result: a program's standard output or else its last line, or the body of a 2xx "
		"response. Any other answer makes a dead letter of a job that others need. A job that needs others gets their "
		"results by name, in the file QUEEN_NEEDS_FILE or as --needs says.\n"
		"On a proxy, the worker connects to every node, and shares its concurrency among them.\n"
		"With QUEEN_HEALTH=[HOST:]PORT, it answers GET /live and GET /ready. QUEEN_PACE sets the milliseconds "
		"between takes while messages trickle in (default: 25).\n"
		"After SIGTERM, SIGINT or SIGHUP, the worker takes no more messages, and lets those in progress finish. "
		"SIGTSTP does the same without a deadline, and the worker stays until it is stopped.",
	.options =
		{
			{"defaults", 0, "VERSION", nullptr},
			{"group", 'g', "GROUP",
			 "consumer group for the log queues (default: default, unless a log has only other groups)"},
			{"start", 0, "WHERE",
			 "where a new group begins: earliest, or latest for only the messages to come (default: earliest)"},
			{"concurrency", 'c', "N", "messages in progress at once (default: 1)"},
			{"timeout", 0, "DURATION",
			 "fail a message after so long; 0 means never (default: never for a program, 1min for a URL, unless the queue has a time_limit)"},
			{"retries", 0, "WHICH", nullptr},
			{"results", 0, "WHICH",
			 "which jobs return a result: all, needed for those that others need, or none (default: all)"},
			{"stop-timeout", 0, "DURATION",
			 "when stopping, end the work after so long and give its messages back (default: 25s)"},
			{"until-empty", 0, nullptr, "stop when no message is ready, in progress or waiting for a retry"},
			{"max-messages", 'n', "N", "stop after N attempts, successful or not; a message given back is none"},
			{"url", 0, "URL", "post the messages to this URL", false, true},
			{"header", 'H', "HEADER", "add \"Name: value\" to each request; @FILE adds the lines of a file", true,
			 true},
			{"needs", 0, "WHERE",
			 "how the URL gets the results of a job's dependencies: header sends Queen-Needs, body posts {\"message\": ..., \"needs\": ...}, and none sends nothing (default: such jobs wait)"},
			{"on-429", 0, "ACTION", "pause-key holds back only the message's key or partition (default: pause-all)"},
			{"secret-file", 0, "FILE", "sign the requests with the secrets in this file"},
			{"format", 0, "FORMAT", "table or ndjson; by default a table on a terminal, and ndjson elsewhere"},
		},
	.examples =
		{
			{"make thumbnails, four at a time", "queen work thumbnails -c 4 -- ./thumbnail.py"},
			{"post each customer's payments in order",
			 "queen work payments -g webhooks -c 20 --url http://localhost:8000/payments"},
			{"work off a backlog, and stop", "queen work mail reports --until-empty -- bin/run-job"},
		},
	.run = run_work,
	.takes_program = true,
});

} // namespace

} // namespace queen::cli
