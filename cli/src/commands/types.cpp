/*
 * types.cpp: queen types, the statistics of each type of job.
 */
#include "looking/listing.h"
#include "output/terminal.h"

namespace queen::cli
{

namespace
{

ExitStatus
list_types(const Arguments &arguments)
{
	const RowFormat format = row_format(arguments);
	const queries::TypeSelection selection = {
		.queue = arguments.operand(0),
		.type = filled_option(arguments, "type"),
		.order_by = arguments.choice("sort", {"trouble", "name", "completed", "failed", "wait", "run"}),
		.only_troubled = arguments.has("failing"),
		.max_rows = limit_of(arguments)};
	const auto db = arguments.connect();
	const Result rows = queries::job_types(*db, selection);

	print_rows(format, rows, type_columns(!selection.queue));
	if (!rows.empty() && rows[0]["_total"].integer() > rows.size())
		note_limit(arguments);
	if (rows.empty() && format == RowFormat::table)
		note(
			"Nothing found. A type appears once a worker has taken one of its jobs, on a primary server that preloads queen.");
	return ExitStatus::ok;
}

const CommandEntry types_entry({
	"types",
	Section::look,
	"[QUEUE]",
	0,
	1,
	"show how each type of job is doing",
	"Lists each type of job of each work queue with its completions, failed attempts and deaths since the server started, "
	"how long recent jobs waited and ran, and its last error. Types that are failing, or only ever postponed, come first.\n"
	"It reads no jobs. It needs the reader privilege, or pg_monitor.",
	{{"type", 0, "TYPE", "only this type"},
	 {"failing", 0, nullptr, "only types that are failing or postponed"},
	 {"sort", 0, "ORDER", "trouble (the default), name, completed, failed, wait or run"},
	 limit_option,
	 all_rows_option,
	 format_option},
	{{"What has been failing since the deployment?", "queen types --failing"},
	 {"The ten slowest types of a queue", "queen types default --sort run -n 10"}},
	list_types,
});

} // namespace

} // namespace queen::cli
