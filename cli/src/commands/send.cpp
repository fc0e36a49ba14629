/*
 * send.cpp: queen send: a message, or a file of messages, to a queue of either kind.
 */
#include "transfer/send.h"

#include <fmt/format.h>
#include <unistd.h>

#include "base/text.h"
#include "base/json_parts.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr std::initializer_list<const char *> for_log_queues = {"partition", "partition-from"};
constexpr std::initializer_list<const char *> for_work_queues = {
	"key", "key-from", "priority", "ttl", "max-attempts", "on-duplicate", "type", "type-from", "task", "job-class"};
constexpr std::initializer_list<const char *> for_tables = {"separator", "header-line", "no-quotes", "sheet"};

const char *
first_given(const Arguments &arguments, std::initializer_list<const char *> options)
{
	for (const char *option : options)
		if (arguments.has(option))
			return option;
	return nullptr;
}

/* An unset shell variable must not pass for "none". */
OptionalText
filled(const Arguments &arguments, const char *option)
{
	OptionalText text = arguments.text(option);

	if (text && text->empty())
		throw UsageError(fmt::format("option --{} is empty", option));
	if (text && !is_utf8(*text))
		throw UsageError(fmt::format("the value of option --{} is not UTF-8", option));
	return text;
}

char
separator_of(const std::string &text)
{
	for (const auto &[name, separator] : usual_separators)
		if (text == name)
			return separator;
	if (text == "\\t")
		return '\t';
	if (text.size() != 1 || text == "\"" || text == "\n" || text == "\r")
		throw UsageError("--separator " + text + " is not known",
						 "It is comma, semicolon, tab, pipe, or one ASCII character.");
	return text[0];
}

constexpr const char *acceptable =
	"short-rows, long-rows, multiline-cells, cell-errors, hidden-rows, rounded-numbers or totals";

std::set<std::string>
accepted_by(const Arguments &arguments)
{
	std::set<std::string> accepted;

	for (const std::string &list : arguments.all("accept"))
		for (size_t at = 0; at <= list.size();)
		{
			const std::string word = list.substr(at, list.find(',', at) - at);

			if (!is_among(without_blanks(word),
						  "short-rows long-rows multiline-cells cell-errors hidden-rows rounded-numbers totals"))
				throw UsageError("--accept " + word + " is not known", fmt::format("It is {}.", acceptable));
			accepted.emplace(without_blanks(word));
			at += word.size() + 1;
		}
	return accepted;
}

ReadOptions
read_options(const Arguments &arguments)
{
	static const std::map<std::string, InputKind> kinds = {{"auto", InputKind::unknown},  {"json", InputKind::json},
														   {"ndjson", InputKind::ndjson}, {"csv", InputKind::csv},
														   {"tsv", InputKind::csv},		  {"lines", InputKind::lines},
														   {"bytes", InputKind::bytes},	  {"copy", InputKind::copy},
														   {"xlsx", InputKind::workbook}, {"ods", InputKind::workbook}};
	const std::string kind =
		arguments.choice("input", {"auto", "json", "ndjson", "csv", "tsv", "copy", "xlsx", "ods", "lines", "bytes"});
	const auto only_if = [&](bool fits, std::initializer_list<const char *> options) {
		if (const char *option = first_given(arguments, options); option != nullptr && !fits)
			throw UsageError(fmt::format("option --{} cannot be used with {}", option,
										 arguments.has("message") ? "--message" : "--input " + kind));
	};
	ReadOptions options = {kinds.at(kind), filled(arguments, "encoding").value_or("")};
	const bool is_file = !arguments.has("message");
	const bool may_be_text_table = is_file && is_among(kind, "auto csv tsv copy");
	const bool may_be_workbook = is_file && is_among(kind, "auto xlsx ods");

	only_if(may_be_text_table, {"separator", "no-quotes"});
	only_if(may_be_workbook, {"sheet"});
	only_if(may_be_text_table || may_be_workbook, {"header-line"});
	only_if(is_file && (kind == "auto" || kind == "json"), {"root"});
	only_if(is_file && kind != "bytes", {"encoding"});
	only_if(is_file || kind == "auto" || kind == "json" || kind == "bytes", {"input"});
	for (const char *option : for_tables)
		arguments.at_most_one_of({option, "root"});
	if (const OptionalText separator = filled(arguments, "separator"); separator || kind == "tsv" || kind == "copy")
	{
		if (kind == "auto")
			options.kind = InputKind::csv;
		options.separator = separator_of(separator.value_or("tab"));
	}
	if (arguments.has("header-line"))
		options.header_line = arguments.integer("header-line", 0, 0, INT32_MAX);
	options.has_quotes = !arguments.has("no-quotes");
	options.root = filled(arguments, "root");
	options.sheet = filled(arguments, "sheet");
	options.accepted = accepted_by(arguments);
	if (!is_file && kind != "bytes")
		options.kind = InputKind::value;
	options.is_in_a_hurry = arguments.has("commit-every");
	return options;
}

/* Of --OPTION and --OPTION-from. Adds the field to those that are read. */
Attribute
attribute_of(const Arguments &arguments, const std::string &option, const char *advice, std::vector<Field> &fields)
{
	const std::string from = option + "-from";
	Attribute attribute = {filled(arguments, option.c_str()).value_or(""), {}, advice};

	if (const OptionalText name = filled(arguments, from.c_str()))
	{
		attribute.field = fields.size();
		fields.push_back({"--" + from, *name});
	}
	return attribute;
}

SendPlan
plan_of(const Arguments &arguments)
{
	SendPlan plan = {read_options(arguments)};
	std::vector<Field> &fields = plan.read.fields;
	const bool is_work = first_given(arguments, for_work_queues) != nullptr;

	for (const char *of_log : for_log_queues)
		for (const char *of_work : for_work_queues)
			arguments.at_most_one_of({of_log, of_work});
	arguments.at_most_one_of({"dedup-key", "dedup-key-from"});
	if (arguments.has("dedup-window") && first_given(arguments, {"dedup-key", "dedup-key-from"}) == nullptr)
		throw UsageError("option --dedup-window needs --dedup-key or --dedup-key-from");
	arguments.at_most_one_of({"delay", "deliver-at"});
	plan.route = is_work
					 ? attribute_of(arguments, "key", "--key names a key for such messages.", fields)
					 : attribute_of(arguments, "partition", "--partition names a partition for such messages.", fields);
	plan.dedup_key = attribute_of(arguments, "dedup-key", "Each message needs a dedup key.", fields);
	plan.type = attribute_of(arguments, "type", "--type names a type for such messages.", fields);
	arguments.at_most_one_of({"task", "job-class"});
	plan.task = filled(arguments, "task");
	plan.job_class = filled(arguments, "job-class");
	if (plan.type.fixed.empty())
		plan.type.fixed = plan.task.value_or(plan.job_class.value_or(""));
	plan.message = arguments.text("message");
	plan.commit_every = arguments.integer("commit-every", 0, 1, INT32_MAX);
	plan.resume_after = arguments.integer("resume-after", 0, 0, INT64_MAX);
	plan.skips_bad = arguments.has("skip-bad");
	plan.format = row_format(arguments);
	plan.to = {
		.queue = arguments.operands[0],
		.is_work = is_work,
		.route = plan.route.fixed,
		.headers = filled(arguments, "headers"),
		.delay = filled(arguments, "delay"),
		.deliver_at = filled(arguments, "deliver-at"),
		.priority = filled(arguments, "priority"),
		.ttl = filled(arguments, "ttl"),
		.on_duplicate = filled(arguments, "on-duplicate"),
		.max_attempts = arguments.integer("max-attempts", 0, 1, INT16_MAX),
	};
	return plan;
}

/* Does the queue keep its keys for more than a day anyway? A mere producer cannot tell. */
bool
has_longer_window(Connection &connection, const std::string &queue)
{
	return connection.run(Statement("SELECT queen.has_right('describe_queues', ").value(queue).sql(")"))
			   .value()
			   .boolean() &&
		   !connection
				.run(Statement("SELECT FROM queen.describe_queues(")
						 .value(queue)
						 .sql(") WHERE (kind = 'log' OR options ->> 'dedup_until' = 'window') "
							  "AND (options ->> 'dedup_window')::interval > '1 day'"))
				.empty();
}

/* A file that is sent again must add nothing, however quick the workers were. But a replacement is meant to run. */
OptionalText
dedup_window_for(const Arguments &arguments, Connection &connection, const Destination &to)
{
	if (const OptionalText given = filled(arguments, "dedup-window"))
		return given == "queue" ? std::nullopt : given;
	if (!arguments.has("dedup-key-from") || to.on_duplicate == "replace" ||
		(!to.is_new && has_longer_window(connection, to.queue)))
		return std::nullopt;
	return "1 day";
}

/* Only once it is known what kind the queue is. */
void
fit_to_queue(const Arguments &arguments, Connection &connection, const OptionalText &found, Destination &to)
{
	const std::string wanted = arguments.choice("create", {"log", "work"});
	const std::string kind = found.value_or(wanted);

	if (!found && !arguments.has("create"))
		throw Error("queue \"" + to.queue + "\" does not exist",
					"\"queen ls\" lists the queues. To create this one, add --create work (jobs) or --create log "
					"(ordered events).");
	if (arguments.has("create") && kind != wanted)
		throw Error(fmt::format("queue \"{}\" exists, and is a {} queue", to.queue, kind));
	to.is_work = kind == "work";
	to.is_new = !found;
	if (const char *option = first_given(arguments, to.is_work ? for_log_queues : for_work_queues))
		throw UsageError(
			fmt::format("option --{} cannot be used with \"{}\", which is a {} queue", option, to.queue, kind),
			to.is_work ? "Jobs have keys: --key, --key-from."
					   : "Its messages have partitions: --partition, --partition-from.");
	if (!to.is_work && (to.delay || to.deliver_at) &&
		first_given(arguments, {"dedup-key", "dedup-key-from"}) != nullptr)
		throw UsageError("in a log queue, a message for later cannot have a dedup key");
	to.dedup_window = dedup_window_for(arguments, connection, to);
	if (!found)
		to.needs_creating = !connection.run("SELECT current_setting('queen.auto_create')::boolean").value().boolean();
	if (!to.headers)
		return;
	try
	{
		to.headers = connection.run(Statement("SELECT ").value(*to.headers).sql("::jsonb")).value().text();
	}
	catch (const Error &error)
	{
		if (!error.sqlstate.starts_with("22"))
			throw;
		to.headers = "";
	}
	if (!to.headers->starts_with('{'))
		throw UsageError("the value of option --headers is not a JSON object", R"(For example: {"source": "import"})");
	if (const char *option = first_given(arguments, {"type", "type-from"});
		option != nullptr && !JsonParts(*to.headers)["queen_type"].json.empty())
		throw UsageError(fmt::format("option --{} cannot be used with the header \"queen_type\"", option),
						 "Both set the type of the jobs.");
}

ExitStatus
run_send(const Arguments &arguments)
{
	SendPlan plan = plan_of(arguments);
	const OptionalText path = arguments.operand(1);

	if (plan.message && path)
		throw UsageError("a file cannot be used together with --message");
	if (!plan.message && !path && isatty(STDIN_FILENO) != 0)
		throw UsageError("nothing to send", "Name a file, give --message, or name \"-\" to type messages.");
	if (path && (path->starts_with('{') || path->starts_with('[')) && access(path->c_str(), F_OK) != 0)
		throw UsageError("there is no file \"" + *path + "\"", "To send it as a message, put --message before it.");

	Stream in(plan.message ? "/dev/null" : path.value_or("-"),
			  plan.message || plan.read.kind == InputKind::bytes ? Unpack::no : Unpack::yes);

	if (plan.message)
	{
		in.bytes.name = "--message";
		in.bytes.ahead = *plan.message;
	}
	if (arguments.has("dry-run"))
	{
		preview_messages(in, plan);
		return ExitStatus::ok;
	}

	auto connection = arguments.connect();
	Servers servers;
	OptionalText kind;

	if (connection->is_proxy())
	{
		servers.router = std::make_unique<Router>(std::move(connection), arguments.connection_options());
		std::tie(servers.connection, kind) = servers.router->find_queue(plan.to.queue);
	}
	else
	{
		kind = kind_for_sending(*connection, plan.to.queue);
		servers.connection = std::move(connection);
	}
	fit_to_queue(arguments, *servers.connection, kind, plan.to);
	send_messages(servers, in, plan);
	return ExitStatus::ok;
}

const CommandEntry send_entry({
	"send",
	Section::move,
	"QUEUE [FILE]",
	1,
	2,
	"send a message, or a file of messages",
	"Sends the messages of FILE, or of standard input, to a log queue or a work queue, in their order. It finds out "
	"whether they are JSON objects, the rows of a table or workbook, or lines of text, and unpacks gzip, bzip2, xz and "
	"zstd. A row becomes a JSON object whose values are strings; a line of text is sent as bytes. Where the input looks "
	"damaged or can be read in two ways, it stops and names the option that decides.\n\n"
	"All messages are sent in one transaction. If a line is bad, the error names it, and nothing is sent. On a proxy, "
	"they go straight to the nodes: jobs to one node, and a log's messages in a transaction on each. These commit when "
	"all nodes have accepted their part, so only a failure during the commits can leave some messages sent.\n\n"
	"A FIELD is a path such as user.id in JSON, the name or number of a column in a table, or the number of a word in "
	"a line of text.",
	{
		{"message", 'm', "JSON", "send this one message"},
		{"create", 0, "KIND", "create the queue unless it exists: work or log"},
		{"dry-run", 0, nullptr, "only show how the input is read; needs no server"},
		{"partition", 0, "PARTITION", "log queue: the partition; with --partition-from, of messages without the field"},
		{"partition-from", 0, "FIELD", "log queue: take each message's partition from this field"},
		{"key", 0, "KEY", "work queue: the key; with --key-from, of messages without the field"},
		{"key-from", 0, "FIELD", "work queue: take each job's key from this field"},
		{"task", 0, "NAME", "work queue: call this task of Celery or Django, with each message as its arguments"},
		{"job-class", 0, "NAME", "work queue: the same for a class of Active Job"},
		{"type", 0, "TYPE",
		 "work queue: the job type, or the default for --type-from. Only a label: see --task and --job-class"},
		{"type-from", 0, "FIELD", "work queue: take each job's type from this field"},
		{"dedup-key", 0, "KEY", "the dedup key of a single message"},
		{"dedup-key-from", 0, "FIELD", "take each message's dedup key from this field"},
		{"dedup-window", 0, "INTERVAL",
		 "how long the keys reject duplicates, or queue for what its options say (default: 1 day with --dedup-key-from)"},
		{"on-duplicate", 0, "ACTION", "work queue: drop (the default), replace or error"},
		{"headers", 0, "JSON", "an object that is delivered with each message"},
		{"delay", 0, "INTERVAL", "deliver after this time, such as 10min"},
		{"deliver-at", 0, "TIME", "deliver at this time"},
		{"priority", 0, "PRIORITY", "work queue: high, medium or low"},
		{"ttl", 0, "INTERVAL", "work queue: let the jobs expire after this time"},
		{"max-attempts", 0, "N", "work queue: deliver each job at most so often"},
		{"commit-every", 0, "N", "commit after every N messages, and promptly if they come from a slow pipe"},
		{"resume-after", 0, "N", "pass over the first N messages, which an earlier run has sent"},
		{"skip-bad", 0, nullptr, "report bad messages, and send the others"},
		{"accept", 0, "WHAT", acceptable, true},
		{"input", 0, "FORMAT",
		 "json, ndjson, csv, tsv, copy, xlsx, ods, lines, or bytes for all the input as one message"},
		{"encoding", 0, "ENCODING", "of a file that is not in UTF-8 and has no byte order mark, such as windows-1252"},
		{"separator", 0, "SEPARATOR", "between columns: comma, semicolon, tab, pipe, or the character"},
		{"header-line", 0, "N", "the line with the column names; 0 if there is none"},
		{"no-quotes", 0, nullptr, "take quotes in a table as ordinary characters"},
		{"sheet", 0, "SHEET", "the name or number of a workbook's sheet"},
		{"root", 0, "PATH", "where the messages are in a JSON object; . for the object itself"},
		format_option,
	},
	{
		{"Enqueue one job", R"(queen send emails -m '{"to": "ann@example.com"}' --type Welcome)"},
		{"Call a task for each row", "queen send celery customers.xlsx --task shop.sync_crm"},
		{"See how a workbook is read", "queen send orders orders.xlsx --sheet May --dry-run"},
		{"Send events, in order for each user",
		 "queen send events events.ndjson.gz --create log --partition-from user.id"},
		{"Follow a log file", "tail -F app.log | queen send logs --input lines --commit-every 1000"},
		{"Send a picture as one message", "queen send thumbnails photo.jpg --input bytes"},
	},
	run_send,
});

} // namespace

} // namespace queen::cli
