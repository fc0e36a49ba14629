/*
 * workers.cpp: queen workers, the sessions, processes and handlers that consume.
 */
#include "output/rows.h"
#include "output/terminal.h"
#include "queries/queue_list.h"
#include "queries/statistics.h"

namespace queen::cli
{

namespace
{

void
list_processes(Connection &db, RowFormat format, const OptionalText &queue)
{
	Statement query(
		"SELECT *, array_to_string(queues, ', ') AS _queues FROM $1.pg_stat_queen_app_workers WHERE tenant = $2",
		db.schema(), queries::own_tenant);

	/* a long list of queues is cut, and may have this one */
	if (queue)
		query.sql(" AND (queue_count > cardinality(queues) OR $1 = ANY (queues))", *queue);

	const Result rows = queries::run_with_right(db, "reader", query.sql(" ORDER BY host, pid"));

	print_rows(format, rows,
			   {{"host"},
				{"pid", Show::whole},
				{"node", Show::whole},
				{"library"},
				{"version", Show::whole},
				{"state", Show::state},
				{"slots"},
				{"held"},
				{"_queues", Show::by_type, Keep::always, "queues"},
				{"last_call", Show::age, Keep::if_room},
				{"started_at", Show::age, Keep::if_room, "started"},
				{"name", Show::by_type, Keep::if_room},
				{"pooled", Show::by_type, Keep::if_room}});
	if (rows.empty() && format == RowFormat::table)
		note(
			"No processes are known. A role sees only those of its queues, and after a restart each shows at its next call. "
			"Only a primary server that preloads queen tracks them.");
}

void
print_handlers(RowFormat format, const Result &rows)
{
	print_rows(format, rows,
			   {{"queue"},
				{"consumer_group", Show::by_type, Keep::if_used, "group"},
				{"node", Show::whole},
				{"handler"},
				{"role_name", Show::by_type, Keep::always, "role"},
				{"state", Show::state},
				{"_processes", Show::whole, Keep::if_room, "processes"},
				{"running_since", Show::age, Keep::if_room, "since"},
				{"wait_reason", Show::by_type, Keep::if_used, "reason"}});
}

void
list_handlers(Connection &db, RowFormat format, const OptionalText &queue)
{
	const Result rows = queries::run_with_right(db, "reader", queries::select_handlers(db, queue));

	if (rows.empty() && queue && queries::queue_stats(db, {queue}).empty())
		throw queries::no_such_queue(*queue);
	print_handlers(format, rows);
	if (rows.empty() && format == RowFormat::table)
		note("No handlers are declared.");
}

void
list_sessions(Connection &db, RowFormat format, const OptionalText &queue)
{
	const Result rows = queries::run_with_right(
		db, "reader", queries::select_workers(db, queue).sql(" ORDER BY queue, consumer_group, pid"));

	if (rows.empty() && queue && queries::queue_stats(db, {queue}).empty())
		throw queries::no_such_queue(*queue);
	print_rows(format, rows,
			   {{"queue"},
				{"consumer_group", Show::by_type, Keep::if_used, "group"},
				{"node", Show::whole},
				{"pid", Show::whole},
				{"application_name", Show::by_type, Keep::always, "application"},
				{"state", Show::state},
				{"held"},
				{"last_take", Show::age},
				{"state_since", Show::age, Keep::if_room, "since"},
				{"taken", Show::by_type, Keep::if_room},
				{"role", Show::by_type, Keep::if_room}});
	/* programs expect rows of one kind */
	if (format != RowFormat::table)
		return;
	if (const std::optional<Result> handlers = queries::visible_handlers(db, queue); !handlers)
		note("This role may not see handlers.");
	else if (!handlers->empty())
	{
		write_output(rows.empty() ? "" : "\n");
		print_handlers(format, *handlers);
	}
	else if (rows.empty())
		note(!db.spans_cluster() && db.run("SELECT pg_is_in_recovery()").value().boolean()
				 ? "This server is a standby; the workers are on the primary."
				 : "No workers are known. They are tracked only if queen is in shared_preload_libraries.");
}

ExitStatus
workers(const Arguments &arguments)
{
	const RowFormat format = row_format(arguments);
	const auto list = arguments.has("handlers")	   ? list_handlers
					  : arguments.has("processes") ? list_processes
												   : list_sessions;

	arguments.at_most_one_of({"handlers", "processes"});
	list(*arguments.connect(), format, arguments.operand(0));
	return ExitStatus::ok;
}

const CommandEntry workers_entry({
	"workers",
	Section::look,
	"[QUEUE]",
	0,
	1,
	"list the workers, and what they are doing",
	"Lists the sessions that have asked a queue or a consumer group for messages. A worker is waiting for messages, "
	"working on those that it holds, or idle. A row in the state disconnected counts the messages whose session has "
	"ended. A second table has the handlers, which need no session while they are idle; in the other formats, ask for "
	"them with --handlers. A queue in neither has no worker.\n"
	"Behind a pooler, one row stands for all clients that have used the connection, and stays after they have died; go "
	"by last_take there. Needs the reader privilege or pg_monitor.",
	{{"processes", 0, nullptr, "list the processes of libraries and of queen work, with their hosts and versions"},
	 {"handlers", 0, nullptr, "list only the SQL functions that the server runs as consumers"},
	 format_option},
	{{"Which workers are there?", "queen workers"}, {"The jobs that they are working on", "queen ls --state running"}},
	workers,
});

} // namespace

} // namespace queen::cli
