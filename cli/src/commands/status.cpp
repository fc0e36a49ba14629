/*
 * status.cpp: the command "status".
 */
#include <algorithm>
#include <set>

#include "output/problems.h"
#include "output/rows.h"
#include "output/shell.h"
#include "output/terminal.h"
#include "output/units.h"
#include "queries/cluster_state.h"
#include "output/values.h"
#include "queries/statistics.h"

namespace queen::cli
{

namespace
{

constexpr std::int64_t problems_on_terminal = 20;

Statement
problems_of(const std::set<std::string> &queues)
{
	Statement statement(
		"SELECT severity, code, tenant, queue, consumer_group, since, message, detail, hint, "
		"tenant <> $1 AS _is_foreign, subject AS _subject, message_id AS _message_id, dismissed AS _dismissed FROM ",
		queries::own_tenant);

	if (queues.empty())
		return statement.sql("queen.stat_problems(max_rows => 2147483647, options => $1)", queries::all_problems);
	/* each call also returns the problems of the database */
	return statement.sql("unnest($1::text[]) WITH ORDINALITY q (name, n), "
						 "queen.stat_problems(q.name, 2147483647, options => $2) WITH ORDINALITY p "
						 "WHERE p.queue IS NOT NULL OR q.n = 1 "
						 "ORDER BY dismissed, array_position('{critical,warning}', severity), q.n, p.ordinality",
						 std::vector(queues.begin(), queues.end()), queries::all_problems);
}

Result
find_problems(Connection &connection, const Statement &statement)
{
	const Result problems = connection.run(statement);
	bool lacks_collector = false;

	for (const Row &problem : problems)
		lacks_collector |= problem["code"].view() == "not_preloaded" || problem["code"].view() == "standby";
	if (!lacks_collector)
		return problems;
	if (connection.spans_cluster())
	{
		note("the queues of a node that collects no state were not examined: run \"queen status --local\" there");
		return problems;
	}
	if (!connection.run("SELECT has_function_privilege('queen.collect()', 'EXECUTE')").value().boolean())
	{
		note("the queues were not examined: nothing collects their state here, and this role may not call "
			 "queen.collect()");
		return problems;
	}

	/* without preloading, only the session that collects sees the result */
	const Transaction transaction(connection);

	connection.run("SELECT queen.collect()");
	return connection.run(statement);
}

/* The server's hints name SQL functions. This is the next step on the command line, or empty. */
std::string
command_for(const Row &problem)
{
	const std::string_view code = problem["code"].view();
	const std::vector<std::string> queue = {problem["queue"].text()};

	if (code.starts_with("outbox_"))
		return "queen status --outbox";
	/* the cause lies with all handlers, or with those that have the processes */
	if (code == "handlers_off" || (code == "handler_waiting" && !problem["_is_foreign"].boolean()))
		return "queen workers --handlers";
	/* in this session, the name would mean another queue */
	if (problem["queue"].is_null() || problem["_is_foreign"].boolean())
		return "";
	if (!problem["_message_id"].is_null() && (code == "long_running" || code.starts_with("cron_")))
		return shell_command("show", {queue[0], problem["_message_id"].text()});
	if (!problem["_subject"].is_null() && code.starts_with("cron_"))
		return shell_command(code == "cron_paused" ? "resume" : "show", queue, {"--cron", problem["_subject"].text()});
	if (!problem["_subject"].is_null() && code == "slow_jobs")
		return shell_command("throughput", queue, {"--type", problem["_subject"].text(), "--period", "1d"});
	if (code == "jobs_keep_failing")
		return shell_command("retrying", queue);
	if (code.ends_with("_dead_letters"))
		return shell_command("dead", queue);
	if (code == "handler_blocked" || code == "handler_differs")
		return shell_command("workers", queue, {"--handlers"});
	if (code == "retrying_jobs")
		return shell_command("ls", queue, {"--state", "retrying"});
	if (code == "needs_dead_job")
		return shell_command("ls", queue, {"--state", "waiting"});
	if (code == "late_timers" || code == "failing_timers")
		return shell_command("ls", queue, {"--timers"});
	if (code == "no_consumer" || code == "stalled" || code == "old_backlog" || code == "open_transaction")
		return shell_command("workers", queue);
	return shell_command("show", queue);
}

/* The commands that list the jobs of a problem failing_jobs or postponed_jobs. */
std::vector<std::string>
commands_for_jobs(const Row &problem, bool are_failing)
{
	const std::string queue = problem["queue"].text();
	const std::string type = problem["_subject"].text();
	const std::string filter = are_failing ? "--failed" : "--state=scheduled";
	std::vector commands = {type.empty() || type == "other" ? shell_command("ls", {queue}, {filter})
															: shell_command("ls", {queue}, {"--type", type, filter})};

	if (are_failing)
		commands.push_back(shell_command("retrying", {queue}));
	return commands;
}

std::string
paragraph(const Row &problem)
{
	const bool are_failing = problem["code"].view() == "failing_jobs";
	const bool is_of_jobs = are_failing || problem["code"].view() == "postponed_jobs";
	const std::string since = is_of_jobs ? ", since " + short_time(problem["since"].view()) : "";
	const std::string command = command_for(problem);

	if (command.empty())
		return problem_paragraph(
			problem, since + (problem["_is_foreign"].boolean() ? " (tenant " + problem["tenant"].text() + ")" : ""));
	return problem_paragraph(problem, since,
							 is_of_jobs ? commands_for_jobs(problem, are_failing) : std::vector{command});
}

struct ClusterList
{
	const char *option;
	const char *title;
	const char *if_empty;
	Result (*read)(Connection &);
	std::vector<Column> columns;
};

const std::vector<ClusterList> &
cluster_lists()
{
	static const std::vector<ClusterList> lists = {
		{"nodes",
		 "Nodes",
		 "This proxy has no nodes.",
		 queries::cluster_nodes,
		 {{"node", Show::whole},
		  {"state", Show::state},
		  {"buckets"},
		  {"moving", Show::by_type, Keep::if_used},
		  {"lag", Show::by_type, Keep::if_used},
		  {"dead", Show::by_type, Keep::if_used},
		  {"timers", Show::by_type, Keep::if_room},
		  {"connection"},
		  {"error", Show::by_type, Keep::if_used}}},
		{"moves",
		 "Moves",
		 "No buckets are moving.",
		 queries::cluster_moves,
		 {{"source", Show::whole},
		  {"target", Show::whole},
		  {"_count", Show::by_type, Keep::always, "buckets"},
		  {"step"},
		  {"active_at", Show::age, Keep::always, "active"}}},
		{"outbox",
		 "Outbox",
		 "Nothing waits in the outbox.",
		 queries::cluster_outbox,
		 {{"queue", Show::whole},
		  {"_tenant", Show::whole, Keep::if_used, "tenant"},
		  {"role"},
		  {"messages"},
		  {"failed"},
		  {"oldest_at", Show::age, Keep::always, "oldest"},
		  {"last_error", Show::by_type, Keep::if_used}}},
	};

	return lists;
}

void
print_cluster_list(Connection &connection, const ClusterList &list, RowFormat format, std::int64_t limit)
{
	const Result rows = list.read(connection);
	std::int64_t room = limit;

	if (format == RowFormat::table)
		write_output((rows.empty() ? list.if_empty : coloured(list.title, Colour::bold)) + "\n");
	RowPrinter(format, list.columns).print(rows, [&](const Row &) { return room-- > 0; });
	if (room < 0)
		note("and " + counted(-room, "more row") + "; --all shows them");
}

void
print_cluster(Connection &connection, std::int64_t limit)
{
	for (const ClusterList &list : cluster_lists())
	{
		try
		{
			print_cluster_list(connection, list, RowFormat::table, limit);
		}
		catch (const Error &error)
		{
			/* the problems matter more */
			if (error.sqlstate.empty())
				throw;
			note(std::string(list.title) + ": " + error.what());
		}
		write_output("\n");
	}
}

/* For a list without rows. */
std::string
verdict(Connection &connection, const Arguments &arguments, bool has_others)
{
	if (arguments.has("dismissed"))
		return "No dismissed problem still holds.";
	if (has_others)
		return "There are only dismissed problems.";
	if (connection.has_left_out_node)
		return "The queues of a node were not examined.";
	if (arguments.operands.empty() && queries::sees_only_some_queues(connection))
		return "Nothing needs attention in the queues that this role may see.";
	return coloured("Nothing needs attention.", Colour::green);
}

/* The update is then the only problem. It is critical, because a health check must not pass without a look at the queues. */
ExitStatus
report_update(Connection &connection, const UpdateNeeded &update, RowFormat format, const std::string &fail_on)
{
	const Result problem = connection.run(
		"SELECT 'critical' AS severity, 'update_needed' AS code, NULL::uuid AS tenant, NULL AS queue, "
		"NULL AS consumer_group, NULL::timestamptz AS since, $1::text AS message, "
		"'Until the update, the queues are not examined, and the other commands do not work.' AS detail, "
		"$2::text AS hint",
		"The " + std::string(update.what()), update.hint);

	try
	{
		if (format == RowFormat::table)
			write_output(problem_paragraph(problem[0]));
		else
			print_rows(format, problem);
	}
	catch (const OutputClosed &)
	{
		/* the exit status must still tell */
	}
	return exit_status_for({problem[0]}, fail_on);
}

ExitStatus
run_status(const Arguments &arguments)
{
	const RowFormat format = row_format(arguments);
	const std::string fail_on = fail_on_choice(arguments);
	const std::int64_t limit = arguments.integer(
		"limit", output_is_terminal() && !arguments.has("all") ? problems_on_terminal : INT64_MAX, 1, INT64_MAX);
	const bool wants_dismissed = arguments.has("dismissed");
	std::vector<Row> open;
	std::vector<Row> dismissed;
	Result problems;

	arguments.at_most_one_of({"limit", "all"});
	arguments.at_most_one_of({"nodes", "moves", "outbox", "local"});
	arguments.at_most_one_of({"nodes", "moves", "outbox", "dismissed"});

	const auto list =
		std::ranges::find_if(cluster_lists(), [&](const ClusterList &one) { return arguments.has(one.option); });
	const bool wants_list = list != cluster_lists().end();

	if (wants_list && !arguments.operands.empty())
		throw UsageError(std::string("option --") + list->option + " cannot be used with a queue");

	const auto connection = arguments.connect();

	try
	{
		connection->check_extension();
	}
	catch (const UpdateNeeded &update)
	{
		/* a script that asks for a list expects other columns */
		if (wants_list)
			throw;
		return report_update(*connection, update, format, fail_on);
	}
	if (wants_list && !connection->is_proxy())
		throw Error(std::string("option --") + list->option + " needs a proxy of a cluster, and this database is none");
	try
	{
		problems = find_problems(*connection, problems_of({arguments.operands.begin(), arguments.operands.end()}));
	}
	catch (Error &error)
	{
		if (error.sqlstate == "42501" && error.hint.empty())
			error.hint =
				"It needs the reader right (queen.grant_reader), the admin right (queen.grant_admin), or membership in pg_monitor.";
		throw;
	}
	for (const Row &problem : problems)
		(problem["_dismissed"].boolean() ? dismissed : open).push_back(problem);

	const std::vector<Row> &wanted = wants_dismissed ? dismissed : open;
	const std::vector<Row> shown(wanted.begin(), wanted.begin() + std::min<std::int64_t>(std::ssize(wanted), limit));

	try
	{
		if (connection->is_proxy() && !wants_list && format == RowFormat::table && arguments.operands.empty())
			print_cluster(*connection, limit);
		if (wants_list)
			print_cluster_list(*connection, *list, format, limit);
		else if (format != RowFormat::table)
			RowPrinter(format).print(problems, shown);
		else if (shown.empty())
			write_output(verdict(*connection, arguments, !dismissed.empty()) + "\n");
		else
			for (const Row &problem : shown)
				write_output((problem == shown.front() ? "" : "\n") + paragraph(problem));
		if (!wants_list && std::ssize(wanted) > limit)
			note("and " + counted(std::ssize(wanted) - limit, "more problem") + "; --all shows them");
		if (!wants_list && !wants_dismissed && !dismissed.empty())
			note(counted(std::ssize(dismissed), "dismissed problem") + "; --dismissed shows them");
	}
	catch (const OutputClosed &)
	{
		/* the exit status must still tell */
	}
	return exit_status_for(open, fail_on);
}

const CommandEntry status_entry({
	.name = "status",
	.section = Section::look,
	.operands = "[QUEUE...]",
	.least_operands = 0,
	.most_operands = any_number,
	.summary = "say what needs attention, why, and what to do",
	.description =
		"Lists the problems of the database and of all queues that you may see, or of the given ones, the worst first. "
		"Each is critical, a warning or a notice. The exit status is 4 if there is a critical problem or a warning.\n\n"
		"It reads no messages, and judges by the state that is collected every 15 seconds. It needs the reader privilege, or "
		"membership in pg_monitor, which sees all tenants.\n\n"
		"On a proxy, it lists the problems of the cluster and of all nodes. A table begins with the nodes, the moves of "
		"buckets and the outbox.",
	.options = {fail_on_option,
				{"limit", 'n', "N", "at most so many problems; by default 20 on a terminal, and all elsewhere"},
				{"all", 'a', nullptr, "all problems, on a terminal too"},
				{"dismissed", 0, nullptr, "print the dismissed problems that still hold, in place of the others"},
				{"nodes", 0, nullptr, "on a proxy: print its nodes in place of the problems"},
				{"moves", 0, nullptr, "likewise, the moves of buckets"},
				{"outbox", 0, nullptr, "likewise, what waits in its outbox"},
				format_option},
	.examples = {{"everything", "queen status"},
				 {"a health check for two queues", "queen status mail orders --fail-on critical"},
				 {"the queues without a worker", "queen status | jq -r 'select(.code == \"no_consumer\").queue'"}},
	.run = run_status,
	.needs_extension = false,
});

} // namespace

} // namespace queen::cli
