/*
 * listing.cpp: the options that select messages, and printing those. See listing.h.
 */
#include "looking/listing.h"

#include <fmt/format.h>

#include <algorithm>
#include <cctype>

#include "base/signals.h"
#include "output/terminal.h"
#include "output/units.h"
#include "queries/typed_time.h"

namespace queen::cli
{

using namespace queries;

namespace
{

constexpr std::int64_t rows_on_terminal = 100;

/* A page of a log can cost a look at every partition. */
constexpr int most_log_page_rows = 25'600;

std::vector<Column>
message_columns(bool of_all_queues, bool only_log)
{
	std::vector<Column> columns = {{"type", Show::by_type, Keep::if_used},
								   {"_arguments", Show::by_type, Keep::always, "arguments"},
								   {of_all_queues ? "queue" : ""},
								   {"state", Show::state},
								   {"message_id", Show::id},
								   {"partition", Show::by_type, Keep::if_room},
								   {"attempts", Show::by_type, Keep::if_room},
								   {"duration", Show::by_type, Keep::if_room},
								   {"created_at", Show::age, Keep::if_room, "created"},
								   {"wait_until", Show::age, Keep::if_room, "due"},
								   {"key", Show::by_type, Keep::if_room},
								   {"consumer_group", Show::by_type, Keep::if_room, "group"},
								   {"_why", Show::error, Keep::if_used, "why"}};

	if (only_log)
		return {{"partition"},
				{"msg_offset", Show::whole, Keep::always, "offset"},
				{"created_at", Show::age, Keep::always, "pushed"},
				{"message_id", Show::by_type, Keep::if_room},
				{"type", Show::by_type, Keep::if_used},
				{"_arguments", Show::by_type, Keep::always, "message"}};
	return columns;
}

/* Returns false if the limit has left rows out. */
bool
print_part(Connection &db, RowPrinter &printer, const Part &part, const MessageSelection &selection, Shape shape,
		   std::int64_t limit, Progress &progress)
{
	Pager pager;
	OptionalText after;

	if (shape == Shape::brief)
		pager.rows = rows_on_terminal + 1;
	if (part.source == Source::log)
		pager.most_rows = most_log_page_rows;
	do
	{
		const int wanted = static_cast<int>(std::min<std::int64_t>(limit - printer.count, pager.rows));
		const MessagePage page =
			read_messages(db, part, selection, shape, after, std::max(wanted, 1), most_examined, &pager);

		if (wanted == 0 && !page.rows.empty())
			return false;
		printer.gather(page.result, page.rows);
		check_for_stop();
		check_output();
		if (progress.is_due())
			progress.show(fmt::format("reading queue {}; {} found", part.queue, human_count(printer.count)));
		after = page.after;
	} while (after && printer.count < limit);
	return !after;
}

} // namespace

std::vector<Option>
with_selection_options(std::vector<Option> options, bool for_lists)
{
	options.insert(
		options.end(),
		{substring_option,
		 type_option,
		 {"state", 0, "STATES",
		  "in one of these states, separated by commas: scheduled, ready, running, retrying, waiting, dead, completed, "
		  "cancelled, expired, replaced; in a log retained, dead, scheduled",
		  true},
		 {"key", 0, "KEY", "jobs with this key"},
		 {"priority", 0, "PRIORITY", "jobs of this priority: high, medium or low"},
		 {"partition", 0, "PARTITION", "in this partition of a log"},
		 {"containing", 0, "JSON", "whose content contains this JSON, as with @>"},
		 {"matching", 0, "JSONPATH", "for whose content this predicate is true"},
		 {"headers", 0, "JSON", "whose headers contain this object"},
		 {"error", 0, "TEXT", "whose last error contains this text"},
		 cause_option,
		 {"failed", 0, nullptr, "those that have failed and not yet succeeded: being retried, or dead"}});
	if (for_lists)
		options.insert(options.end(),
					   {{"id", 0, "ID", "with this id; may be repeated", true},
						{"since", 0, "TIME", "created at this time or later; 2h means two hours ago"},
						{"before", 0, "TIME", "created before this time"},
						{"oldest-first", 0, nullptr, "begin with a log's oldest message, or the job that ended first"},
						limit_option,
						all_rows_option});
	options.push_back(format_option);
	return options;
}

OptionalText
search_text(const Arguments &arguments, const OptionalText &text)
{
	if (!arguments.has("substring"))
		return text;
	if (!text)
		throw UsageError("option --substring needs --search");
	return as_substrings(*text);
}

OptionalText
filled_option(const Arguments &arguments, const char *option)
{
	static constexpr std::string_view names[] = {"key", "group", "partition", "timer", "cron"};
	const OptionalText text = arguments.text(option);
	const std::string_view name = option;
	std::string rest = text.value_or("");

	if (std::ranges::find(names, name) == std::end(names))
		std::erase_if(rest, [](unsigned char byte) { return std::isspace(byte) != 0; });
	if (text && (rest.empty() || ((name == "containing" || name == "headers") && (rest == "{}" || rest == "[]"))))
		throw UsageError(fmt::format("option --{} must not be empty", option));
	return text;
}

OptionalText
time_option(Connection &db, const Arguments &arguments, const char *option)
{
	const OptionalText text = filled_option(arguments, option);

	if (!text)
		return text;

	if (OptionalText time = read_time(db, *text))
		return time;
	throw UsageError(fmt::format("invalid value \"{}\" for option --{}", *text, option),
					 fmt::format("It must be a time such as {}.", time_examples));
}

MessageSelection
selection_of(Connection &db, const Arguments &arguments, bool for_lists)
{
	MessageSelection selection;
	/* the list may be on its way to "queen cancel" */
	const auto filter = [&](const char *option) { return filled_option(arguments, option); };

	for (const std::string &states : arguments.all("state"))
		selection.add_states(states);
	selection.key = filter("key");
	if (const OptionalText priority = filter("priority"))
		selection.priority = keyword_of(*priority);
	selection.partition = filter("partition");
	selection.containing = filter("containing");
	selection.matching = filter("matching");
	selection.headers = filter("headers");
	selection.error = filter("error");
	selection.type = filter("type");
	selection.cause = filter("cause");
	if (arguments.has("failed") && !selection.cause)
		selection.cause = any_cause;
	if (arguments.has("failed") && selection.states.empty())
		selection.add_states(std::string(retried_states) + ", dead");
	if (!for_lists)
		return selection;
	selection.ids = arguments.all("id");
	if (selection.ids.size() > 1 && std::ranges::any_of(selection.ids, is_short_id))
		throw UsageError("a short id cannot be combined with other ids", "Give each whole message_id.");
	selection.since = time_option(db, arguments, "since");
	selection.before = time_option(db, arguments, "before");
	selection.oldest_first = arguments.has("oldest-first");
	return selection;
}

void
check_selection(const QueueName &queue, const MessageSelection &selection)
{
	if (parts_of(queue, selection).empty())
		throw UsageError(
			fmt::format("these options select nothing in {} queue \"{}\"", queue.is_log ? "log" : "work", queue.name),
			queue.is_log ? "Its messages have no key or priority, and are retained, dead or scheduled."
						 : "Partitions and the state retained exist only in log queues.");
}

std::int64_t
limit_of(const Arguments &arguments)
{
	arguments.at_most_one_of({"limit", "all"});
	return arguments.integer("limit", output_is_terminal() && !arguments.has("all") ? rows_on_terminal : INT64_MAX, 1,
							 INT64_MAX);
}

void
note_limit(const Arguments &arguments)
{
	if (arguments.has("limit"))
		note(fmt::format("Stopped at --limit {}; there may be more.", limit_of(arguments)));
	else
		note(fmt::format("Only the first {} are shown; --limit or --all shows more.", rows_on_terminal));
}

void
print_messages(Connection &db, const Arguments &arguments, const OptionalText &queue, MessageSelection selection,
			   bool every_state)
{
	const RowFormat format = row_format(arguments);
	const std::int64_t limit = limit_of(arguments);
	const std::vector<QueueName> queues = queue_names(db, queue);
	const bool states_are_given = !selection.states.empty();
	const bool of_one_log = queue && queues[0].is_log;

	if (of_one_log && !every_state && !states_are_given && !selection.error && !selection.cause)
		selection.states = {"retained"};
	if (queue)
		check_selection(queues[0], selection);

	const bool only_log = of_one_log && selection.states == std::vector<std::string>{"retained"};
	const bool is_native = queue && !every_state && (only_log || !of_one_log);
	const Shape shape = format == RowFormat::table ? Shape::brief : is_native ? Shape::native : Shape::common;
	RowPrinter printer(format, message_columns(!queue, only_log));
	Progress progress;
	bool lacks_right = false;

	for (const QueueName &name : queues)
		for (const Part &part : parts_of(name, selection))
			try
			{
				/* with --limit, it is not worth a search to know whether there are more */
				if ((printer.count == limit && arguments.has("limit")) ||
					!print_part(db, printer, part, selection, shape, limit, progress))
				{
					printer.flush();
					return note_limit(arguments);
				}
			}
			catch (const Error &error)
			{
				if (!is_out_of_reach(error) || (queue && (states_are_given || !every_state)))
					throw;
				lacks_right |= error.sqlstate == "42501";
			}
	printer.flush();
	if (printer.count == 0 && format == RowFormat::table)
		note(fmt::format(
			"Nothing found.{}{}",
			selection.matching || selection.containing
				? " Only the values of JSON messages are searched, for whole words unless you pass --substring."
				: "",
			!of_one_log && selection.has_state("completed")
				? " Completed jobs are kept only with the option keep_finished."
				: ""));
	if (lacks_right)
		note("Timers or dead letters of log queues were left out, because they need the admin right.");
}

std::vector<Column>
type_columns(bool with_queue)
{
	return {{with_queue ? "queue" : ""},
			{"type", Show::whole},
			{"state", Show::state},
			{"state_since", Show::age, Keep::if_used, "since"},
			{"completed"},
			{"failed"},
			{"dead", Show::by_type, Keep::if_room},
			{"postponed", Show::by_type, Keep::if_room},
			{"run_p95", Show::seconds, Keep::if_room},
			{"wait_p95", Show::seconds, Keep::if_room},
			{"run_p50", Show::seconds, Keep::if_room},
			{"wait_p50", Show::seconds, Keep::if_room},
			{"last_error", Show::by_type, Keep::if_used}};
}

std::vector<Column>
group_columns()
{
	return {{"consumer_group", Show::whole, Keep::always, "group"},
			{"paused", Show::by_type, Keep::if_used},
			{"lag"},
			{"oldest_at", Show::age, Keep::always, "oldest"},
			{"partitions"},
			{"leased"},
			{"blocked", Show::by_type, Keep::always, "blocked_partitions"}};
}

} // namespace queen::cli
