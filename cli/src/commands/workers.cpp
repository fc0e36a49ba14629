/*
 * workers.cpp: queen workers, the sessions that consume.
 */
#include "output/rows.h"
#include "output/terminal.h"
#include "queries/queue_list.h"
#include "queries/statistics.h"

namespace queen::cli
{

namespace
{

ExitStatus
workers(const Arguments &arguments)
{
	const RowFormat format = row_format(arguments);
	const OptionalText queue = arguments.operand(0);
	const auto db = arguments.connect();

	db->require_1_2("listing workers");

	const Result rows = queries::run_with_right(
		*db, "admin", queries::select_workers(*db, queue).sql(" ORDER BY queue, consumer_group, pid"));

	if (rows.empty() && queue && queries::queue_stats(*db, {queue}).empty())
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
	if (rows.empty() && format == RowFormat::table)
		note(!db->spans_cluster() && db->run("SELECT pg_is_in_recovery()").value().boolean()
				 ? "This server is a standby; the workers are on the primary."
				 : "No workers are known. They are tracked only if queen is in shared_preload_libraries.");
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
	"ended. A queue without a row has no worker.\n"
	"Behind a pooler, one row stands for all clients that have used the connection, and stays after they have died; go "
	"by last_take there. Needs the admin right or pg_monitor.",
	{format_option},
	{{"Which workers are there?", "queen workers"}, {"The jobs that they are working on", "queen ls --state running"}},
	workers,
});

} // namespace

} // namespace queen::cli
