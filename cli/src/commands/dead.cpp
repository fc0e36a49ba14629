/*
 * dead.cpp: queen dead, which groups, lists, retries and discards dead letters.
 */
#include <algorithm>

#include "commands/steering.h"
#include "looking/listing.h"
#include "output/terminal.h"
#include "queries/dead_letters.h"

namespace queen::cli
{

namespace
{

using namespace queries;

constexpr size_t queues_in_a_statement = 200;

std::vector<DeadSelection>
selections(Steering &steering)
{
	std::vector<DeadSelection> found;

	if (steering.parameters.contains("queue"))
		return {DeadSelection(steering.parameters["queue"], steering.parameters)};
	for (const Row queue : queues_with_dead_letters(steering.connection()))
	{
		DeadSelection selection(queue["queue"].text(), steering.parameters);

		if (selection.fits(queue["kind"].view()))
			found.push_back(std::move(selection));
	}
	return found;
}

/* An item for FROM with the types of each cause, the most frequent first. It is empty where they cannot be known. */
Statement
types_of_causes(const DeadSelection &selection)
{
	const auto &filters = selection.filters;

	if (filters.size() > filters.count("cause"))
		return Statement("(SELECT NULL::text AS cause, NULL::text[] AS types) t");
	return Statement("(SELECT cause, array_agg(type ORDER BY count DESC, type) AS types "
					 "FROM queen.list_job_causes($1, 'dead') WHERE type IS NOT NULL "
					 "AND (SELECT kind = 'work' FROM queen.describe_queues($1)) GROUP BY cause) t",
					 selection.queue);
}

void
show_causes(Steering &steering, std::int64_t limit)
{
	std::vector<Column> columns = {{"_types", Show::whole, Keep::if_used, "type"},
								   {"count"},
								   {"first_dead_at", Show::age, Keep::if_room, "first"},
								   {"last_dead_at", Show::age, Keep::always, "last"},
								   {"_cause", Show::whole, Keep::always, "cause"}};
	Connection &connection = steering.connection();

	if (!steering.parameters.contains("queue"))
		columns.insert(columns.begin(), {"queue", Show::whole});

	RowPrinter printer(steering.format, columns);
	const std::vector<DeadSelection> all = selections(steering);

	/* in one statement as far as possible, so that the columns of the table are aligned */
	for (size_t first = 0; first < all.size(); first += queues_in_a_statement)
	{
		Statement query;

		for (size_t i = first; i < std::min(all.size(), first + queues_in_a_statement); i++)
			query.sql(i == first ? Sql("SELECT ") : Sql(" UNION ALL SELECT "))
				.sql("$1::text AS queue, *, coalesce(cause, '(other causes)') AS _cause, "
					 "types[1] || coalesce(' +' || nullif(cardinality(types) - 1, 0), '') AS _types "
					 "FROM ($2) c LEFT JOIN $3 USING (cause)",
					 all[i].queue, all[i].causes(connection, std::min<std::int64_t>(limit, INT32_MAX), INT32_MAX),
					 types_of_causes(all[i]));
		printer.print(connection.run(query.sql(" ORDER BY queue, count DESC, cause")));
	}
	if (printer.count == 0)
		note("No dead letters were found.");
}

void
show_letters_by_id(Steering &steering)
{
	const std::string &queue = steering.parameters["queue"];
	Connection &connection = steering.connection();
	RowPrinter printer(steering.format);
	std::vector<std::string> ids;
	Pager pager;

	for (const Row row :
		 connection.run("SELECT dead_id $1", dead_letters_by_id(queue, ids_in(steering.parameters["id"]))))
		ids.push_back(row[0].text());
	if (ids.empty())
		throw Error("there is no such dead letter in queue \"" + queue + "\"");
	for (auto from = ids.begin(); from != ids.end();)
	{
		const auto to = from + std::min<std::ptrdiff_t>(pager.rows, ids.end() - from);
		const Statement own = Statement("$1::text AS queue, * ", queue);
		const bool is_table = steering.format == RowFormat::table;
		const Result page =
			pager.run(connection, Statement("SELECT $1, $2 $3", is_table ? full_content() : own,
											is_table ? own : full_content(), dead_letters_by_id(queue, {from, to})));

		if (is_table && from != ids.begin())
			write_output("\n");
		if (is_table)
			print_records(steering.format, page);
		else
			printer.print(page);
		from = pager.was_cut ? std::find(from, to, page[page.size() - 1]["dead_id"].view()) + 1 : to;
	}
}

void
list_letters(Steering &steering, const Arguments &arguments)
{
	const std::int64_t limit = limit_of(arguments);
	RowPrinter printer(steering.format, {{"type", Show::by_type, Keep::if_used},
										 {"_arguments", Show::by_type, Keep::always, "arguments"},
										 {"queue", Show::whole, Keep::if_room},
										 {"dead_id", Show::whole},
										 {"consumer_group", Show::by_type, Keep::if_used, "group"},
										 {"partition", Show::by_type, Keep::if_used},
										 {"dead_at", Show::age, Keep::always, "died"},
										 {"error", Show::error},
										 {"attempts", Show::by_type, Keep::if_room},
										 {"message_id", Show::whole, Keep::if_room}});
	bool has_more = false;

	for (const DeadSelection &selection : selections(steering))
	{
		selection.read(
			steering.connection(),
			[&](const Result &page, std::vector<Row> rows) {
				has_more = printer.count + std::ssize(rows) > limit;
				while (printer.count + std::ssize(rows) > limit)
					rows.pop_back();
				printer.gather(page, rows);
				return !has_more;
			},
			steering.format == RowFormat::table);
		if (has_more)
			break;
	}
	printer.flush();
	if (has_more)
		note_limit(arguments);
	if (printer.count == 0)
		note("No dead letters were found.");
}

void
show(Steering &steering, const Arguments &arguments)
{
	if (arguments.operands.size() > 1)
	{
		if (!DeadSelection("", steering.parameters).filters.empty())
			throw UsageError("dead letters are selected either by their ids or by filters");
		steering.take_ids(true);
		if (!steering.parameters["id"].empty())
			show_letters_by_id(steering);
	}
	else if (arguments.has("list"))
		list_letters(steering, arguments);
	else
		show_causes(steering, limit_of(arguments));
}

ExitStatus
change(Steering &steering, const Arguments &arguments)
{
	if (arguments.operands.empty())
		throw UsageError("a queue is needed to retry or discard dead letters");
	steering.take({"all", "delay", "message", "merge", "forget"});
	steering.take_as("out-of-order", "out_of_order");
	steering.take_as("limit", "max_rows");
	steering.take_ids(true);
	if (!steering.parameters.contains("id") && !arguments.has("all") &&
		DeadSelection("", steering.parameters).filters.empty())
		throw UsageError("no dead letters are selected",
						 "Give ids, \"-\" for ids from a pipe, a filter such as --error, or --all.");
	if (arguments.has("discard"))
	{
		steering.refuse({"delay", "message", "merge", "forget", "out-of-order"}, "with --discard");
		return steering.perform("discard-dead", arguments.operands.size() == 1);
	}
	if (!arguments.has("message") && !arguments.has("merge"))
		return steering.perform("retry-dead", arguments.operands.size() == 1 && !arguments.has("forget"));
	if (arguments.operands.size() != 2 || arguments.has("all") ||
		!DeadSelection("", steering.parameters).filters.empty())
		throw UsageError("a correction needs the id of one dead letter, and no filter");
	return steering.perform("correct");
}

ExitStatus
dead(const Arguments &arguments)
{
	Steering steering(arguments);

	arguments.integer("limit", 0, 1, INT32_MAX);
	arguments.at_most_one_of({"list", "retry", "discard"});
	arguments.at_most_one_of({"message", "merge"});
	steering.take({"type", "cause", "error", "group", "partition", "key", "containing", "headers", "matching", "since",
				   "before"});
	steering.take_search();
	for (const char *option : {"since", "before"})
		if (arguments.has(option))
			steering.parameters[option] = *time_option(steering.connection(), arguments, option);
	if (arguments.has("retry") || arguments.has("discard"))
		return change(steering, arguments);
	steering.refuse({"delay", "message", "merge", "forget", "out-of-order", "dry-run", "yes"},
					"without --retry or --discard");
	needing_right("admin", [&] { show(steering, arguments); });
	return ExitStatus::ok;
}

const CommandEntry dead_entry({
	"dead",
	Section::steer,
	"[QUEUE [ID...]]",
	0,
	any_number,
	"show dead letters by cause; retry or discard them",
	"Counts the dead letters of a queue, or of all queues, by their cause: the error without its numbers, ids and quoted values. "
	"--list prints the letters themselves, the oldest first; into a file or pipe, all of them.\n\n"
	"--retry and --discard take ids, filters or --all. An id is a dead_id or a message's id, and \"-\" stands for those on "
	"standard input. Letters that arrive while the command runs are left alone. A retried job keeps its id. A message of a log "
	"queue is added at the end of its partition, for the groups in which it failed; a corrected one, for all groups.\n\n"
	"A retried job keeps its steps, so a step's saved failure is raised again unless --forget names that step. If none of the "
	"jobs has such a failure, none is retried, and the exit status is 1.\n\n"
	"Both show a sample first. With filters or a pipe, --discard asks; without a terminal, it needs --yes. The exit status is 1 if an id "
	"has no dead letter.",
	{
		{"list", 0, nullptr, "print the dead letters instead of their causes"},
		{"retry", 0, nullptr, "send them again"},
		{"discard", 0, nullptr, "delete them for good"},
		type_option,
		cause_option,
		{"error", 0, "TEXT", "those whose error contains this text"},
		{"group", 'g', "GROUP", "those of this consumer group"},
		{"partition", 0, "PARTITION", "those of this partition"},
		{"key", 0, "KEY", "jobs with this key"},
		search_option,
		substring_option,
		{"containing", 0, "JSON", "those whose message contains this value"},
		{"headers", 0, "JSON", "those whose headers contain this object"},
		{"matching", 0, "JSONPATH", "those for whose message this predicate is true"},
		{"since", 0, "TIME", "those that died at this time or later; 2h means two hours ago"},
		{"before", 0, "TIME", "those that died before this time"},
		{"all", 'a', nullptr, "all of them; in a list, on a terminal too"},
		{"limit", 'n', "N", "at most so many letters, or causes of each queue"},
		{"delay", 0, "INTERVAL", "retry jobs after this time, such as 10min"},
		{"message", 'm', "JSON", "retry one letter with this message"},
		{"merge", 0, "JSON", "retry one letter with these fields replaced or added"},
		{"forget", 0, "STEP", "delete the saved failures of this step, so that the retry runs it again"},
		{"out-of-order", 0, nullptr,
		 "retry even behind newer messages of the partition, or a newer job with the dedup key"},
		dry_run_option,
		yes_option,
		format_option,
	},
	{
		{"Show why messages have died, in all queues", "queen dead"},
		{"Retry the jobs that have timed out", "queen dead mail --retry --error timeout"},
		{"Correct one and retry it", "queen dead mail 17 --retry --merge '{\"to\": \"ann@example.com\"}'"},
		{"Retry one, and run its failed step again", "queen dead orders 17 --retry --forget ship"},
		{"Save them for a spreadsheet", "queen dead mail --list --format csv >dead.csv"},
		{"Discard those that are older than a week", "queen dead mail --discard --before 7d"},
	},
	dead,
});

} // namespace

} // namespace queen::cli
