/*
 * ls.cpp: queen ls, which lists queues or what one of them has.
 */
#include <fmt/format.h>

#include <algorithm>

#include "looking/listing.h"
#include "output/terminal.h"
#include "output/units.h"
#include "output/values.h"

namespace queen::cli
{

namespace
{

using namespace queries;

const std::vector<Option> &
options()
{
	static const std::vector<Option> all =
		with_selection_options({{"groups", 0, nullptr, "list the consumer groups of a log, with their lag"},
								{"partitions", 0, nullptr, "list the partitions of a log"},
								{"group", 'g', "GROUP", "with --partitions: add where this group stands"},
								{"timers", 0, nullptr, "list the timers"},
								{"crons", 0, nullptr, "list the cron rules"},
								search_option},
							   true);

	return all;
}

/* The first given option that selects messages. */
const char *
first_filter(const Arguments &arguments)
{
	static constexpr std::string_view others[] = {"groups", "partitions", "group", "timers",
												  "crons",	"limit",	  "all",   "format"};

	for (const Option &option : options())
		if (arguments.has(option.name) && std::ranges::find(others, option.name) == std::end(others))
			return option.name;
	return nullptr;
}

/* read(pager, after, max_rows) returns a page, whose column cursor says where the next begins; without one, all rows. */
void
print_pages(const Arguments &arguments, const char *what, std::vector<Column> columns, const char *cursor,
			const std::function<Result(Pager &, const OptionalText &, std::int64_t)> &read)
{
	const std::int64_t limit = limit_of(arguments);
	RowPrinter printer(row_format(arguments), std::move(columns));
	Pager pager = {.rows = 101};

	for (OptionalText after;;)
	{
		const std::int64_t asked = std::min<std::int64_t>(limit - printer.count, pager.rows - 1) + 1;
		const Result page = read(pager, after, asked);
		std::int64_t room = limit - printer.count;

		printer.print(page, [&](const Row &) { return room-- > 0; });
		if (room < 0)
			return note_limit(arguments);
		if (cursor == nullptr || (page.size() < asked && !pager.was_cut))
			break;
		after = page[page.size() - 1][cursor].optional();
	}
	if (printer.count == 0 && row_format(arguments) == RowFormat::table)
		note(fmt::format("There are no {}.", what));
}

void
list_queues(Connection &db, const Arguments &arguments)
{
	const Result queues = describe_queues(db, {});
	double age = 0;
	bool lacks_counts = false;

	print_pages(arguments, "queues that this role may see. \"queen send\" creates one",
				{{"queue", Show::whole},
				 {"kind"},
				 {"paused", Show::by_type, Keep::if_used},
				 {"ready"},
				 {"_running", Show::by_type, Keep::always, "running"},
				 {"retrying", Show::by_type, Keep::if_room},
				 {"blocked", Show::by_type, Keep::if_used},
				 {"scheduled", Show::by_type, Keep::if_used},
				 {"waiting", Show::by_type, Keep::if_used},
				 {"dead"},
				 {"oldest_ready_age", Show::seconds, Keep::if_room, "oldest"},
				 {"consumers", Show::by_type, Keep::if_room, "workers"},
				 {"messages", Show::by_type, Keep::if_room},
				 {"added_rate", Show::by_type, Keep::if_room, "added/s"},
				 {"completed_rate", Show::by_type, Keep::if_room, "completed/s"}},
				nullptr, [&](Pager &, const OptionalText &, std::int64_t) { return queues; });
	if (row_format(arguments) != RowFormat::table)
		return;
	for (const Row queue : queues)
		if (queue["collected_at"].is_null())
			lacks_counts |= queue["ready"].is_null();
		else
			age = std::max(age, seconds_since(queue["collected_at"].view()));
	if (age >= 1)
		note("The counts were collected " + human_age(age) + ".");
	if (lacks_counts)
		note("Counts that are missing have not been collected yet; \"queen status\" says if they "
			 "never will be.");
}

void
list_groups(Connection &db, const Arguments &arguments, const std::string &queue)
{
	print_pages(arguments, "consumer groups", group_columns(), nullptr,
				[&](Pager &, const OptionalText &, std::int64_t) {
					return run_with_right(db, "admin", Statement("SELECT * FROM queen.list_groups($1)", queue));
				});
}

void
list_partitions(Connection &db, const Arguments &arguments, const std::string &queue)
{
	std::vector<Column> columns = {{"partition", Show::whole},
								   {"messages"},
								   {"first_offset", Show::whole, Keep::if_room},
								   {"end_offset", Show::whole},
								   {"newest_at", Show::age, Keep::if_room, "newest"}};

	if (arguments.has("group"))
		columns.insert(columns.end(), {{"committed", Show::whole},
									   {"lag"},
									   {"oldest_at", Show::age, Keep::always, "oldest"},
									   {"state", Show::state}});
	print_pages(
		arguments, "partitions", columns, "_after",
		[&](Pager &pager, const OptionalText &after, std::int64_t max_rows) {
			return pager.run(
				db,
				Statement("SELECT partition, first_offset, end_offset, messages, newest_at, committed, lag, oldest_at, "
						  "state, resume_after AS _after "
						  "FROM queen.list_partitions($1, consumer_group => $2, after => $3, max_rows => $4)",
						  queue, arguments.text("group"), after, max_rows));
		});
}

void
list_schedules(Connection &db, const Arguments &arguments, const std::string &queue)
{
	const bool of_timers = arguments.has("timers");
	Statement start("SELECT *, ");

	if (of_timers)
		start.append(brief_content(db))
			.sql(" FROM (SELECT t.*, p.message, p.payload, p.headers FROM queen.list_timers(");
	else
		start.append(brief_content(db)).sql(" FROM queen.list_cron_rules(");
	print_pages(arguments, of_timers ? "timers" : "cron rules",
				{{"timer_key", Show::whole},
				 {"cron", Show::whole},
				 {"timezone", Show::whole, Keep::if_room},
				 {"deliver_at", Show::age, Keep::always, "due"},
				 {"next_at", Show::age, Keep::always, "next"},
				 {"last_at", Show::age, Keep::if_room, "last"},
				 {"skipped", Show::by_type, Keep::if_room},
				 {"type", Show::by_type, Keep::if_used},
				 {"_arguments", Show::by_type, Keep::always, "arguments"},
				 {"last_error", Show::by_type, Keep::if_used}},
				"timer_key", [&](Pager &pager, const OptionalText &after, std::int64_t max_rows) {
					Statement page(start);

					page.sql("$1, after_key => $2, max_rows => $3)", queue, after, max_rows);
					if (of_timers)
						page.sql(" t LEFT JOIN queen.peek_timer($1, t.timer_key) p ON true) m", queue);
					return pager.run(db, page);
				});
}

ExitStatus
ls(const Arguments &arguments)
{
	const OptionalText queue = arguments.operand(0);
	const char *filter = first_filter(arguments);
	const char *list = nullptr;

	arguments.at_most_one_of({"groups", "partitions", "timers", "crons"});
	for (const char *option : {"groups", "partitions", "timers", "crons"})
		list = arguments.has(option) ? option : list;
	if (list != nullptr && filter != nullptr)
		arguments.at_most_one_of({list, filter});
	if (list != nullptr && !queue)
		throw UsageError(fmt::format("option --{} needs a queue", list), fmt::format("Try queen ls QUEUE --{}.", list));
	if (arguments.has("group") && !arguments.has("partitions"))
		throw UsageError("option --group needs --partitions");
	row_format(arguments);

	const auto db = arguments.connect();

	if (arguments.has("groups"))
		list_groups(*db, arguments, *queue);
	else if (arguments.has("partitions"))
		needing_right("consumer", [&] { list_partitions(*db, arguments, *queue); });
	else if (list != nullptr)
		needing_right("admin", [&] { list_schedules(*db, arguments, *queue); });
	else if (!queue && filter == nullptr)
		list_queues(*db, arguments);
	else
	{
		MessageSelection selection = selection_of(*db, arguments, true);

		if (const OptionalText text = search_text(arguments, arguments.text("search")))
			add_search_or_id(*db, queue, selection, *text);
		print_messages(*db, arguments, queue, selection, !queue);
	}
	return ExitStatus::ok;
}

const CommandEntry ls_entry({
	"ls",
	Section::look,
	"[QUEUE]",
	0,
	1,
	"list the queues, or the jobs, messages, groups or timers of one",
	"Without a queue, lists the queues with their counts as of the last collection.\n"
	"For a work queue, lists its jobs and why each waits: ready ones first, about in the order of delivery, then "
	"running, retrying, scheduled and waiting ones, then those that have ended. For a log queue, lists its messages, the newest "
	"first, whether or not they have been consumed. Nothing is taken from the workers.\n"
	"The options from --search on select among the jobs or messages; without a queue, among those of all queues.",
	options(),
	{{"All queues", "queen ls"},
	 {"Which jobs wait in this queue, and what is in them?", "queen ls mail --state ready,retrying,scheduled"},
	 {"The jobs of one type that have failed", "queen ls default --type InvoiceJob --failed"},
	 {"The last 20 messages of a log", "queen ls orders -n 20"},
	 {"What has died in any queue, of what was sent today?", "queen ls --state dead --since today"},
	 {"Where is a group behind?", "queen ls orders --partitions --group billing"}},
	ls,
});

} // namespace

} // namespace queen::cli
