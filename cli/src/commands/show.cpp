/*
 * show.cpp: queen show, for all about one queue, job or message.
 */
#include <fmt/format.h>

#include <algorithm>

#include "base/text.h"
#include "looking/listing.h"
#include "output/shell.h"
#include "output/terminal.h"
#include "output/units.h"
#include "queries/flows.h"
#include "queries/statistics.h"
#include "queries/waits.h"

namespace queen::cli
{

namespace
{

using namespace queries;

constexpr int section_rows = 100;
constexpr int first_linked_jobs = 20;

/* A list that belongs to a record: a table below it, or in NDJSON an array within it. */
struct Detail
{
	const char *name;
	std::string title;
	std::vector<Column> columns;
	std::function<Result()> read;
	std::function<std::string(const Row &)> command = {}; /* what would set the row aside, or empty */
	bool is_limited = false;							  /* read returns up to one more than section_rows */
	std::string ending = {};							  /* lines below the table */
};

/* A list that the role may not see is null in NDJSON. CSV has no place for any. */
void
print_record(RowFormat format, const Result &result, const Row &row, const std::vector<Column> &columns,
			 const std::string &remark, const std::vector<Detail> &details)
{
	std::string out = format == RowFormat::table ? expanded(result, row, columns) + remark : "";

	if (format == RowFormat::csv)
		return RowPrinter(format).print(result, std::vector{row});
	if (format == RowFormat::ndjson)
		(out = RowPrinter(format).text(result, {row})).resize(out.size() - 2);
	for (const Detail &detail : details)
	{
		const std::string title = "\n" + coloured(detail.title, Colour::bold) + "\n";
		std::string lines;
		bool is_denied = false;

		try
		{
			const Result list = detail.read();
			std::vector<Row> rows;

			for (const Row one : list)
				rows.push_back(one);
			if (detail.is_limited && rows.size() > section_rows)
			{
				rows.pop_back();
				note(fmt::format("{}: only the first {} are shown.", detail.title, section_rows));
			}
			lines = RowPrinter(format, detail.columns).text(list, rows);
			if (format == RowFormat::table && detail.command)
				for (const Row &one : rows)
					if (const std::string command = detail.command(one); !command.empty())
					{
						lines += "If the cause of the error cannot be removed, make the message a dead letter:\n  " +
								 for_terminal(command) + "\n";
						break;
					}
		}
		catch (const Error &error)
		{
			if (error.sqlstate != "42501")
				throw;
			is_denied = true;
		}
		if (format == RowFormat::table)
			out += is_denied	   ? title + "This needs the admin right.\n"
				   : lines.empty() ? ""
								   : title + lines + detail.ending;
		else
		{
			std::ranges::replace(lines, '\n', ',');
			out += fmt::format(",\"{}\":{}", detail.name,
							   is_denied ? "null" : "[" + lines.substr(0, lines.size() - 1) + "]");
		}
	}
	write_output(format == RowFormat::table ? out : out + "}\n");
}

std::string
skip_command(const std::string &queue, const std::string &group, const Row &message)
{
	return shell_command(
		"skip", {queue},
		{"--group", group, "--partition", message["partition"].text(), "--offset", message["msg_offset"].text()});
}

void
show_queue(Connection &db, RowFormat format, const std::string &queue, const Result &found)
{
	const bool is_log = found[0]["kind"].view() == "log";
	const Column group = {"consumer_group", Show::whole, Keep::if_used, "group"};
	std::vector<Detail> details;

	if (is_log)
		details.push_back({"groups", "Consumer groups", group_columns(),
						   [&] { return db.run("SELECT * FROM queen.list_groups($1)", queue); }});
	if (is_log)
		details.push_back({"blocked_partitions",
						   "Blocked partitions",
						   {group,
							{"partition", Show::whole},
							{"msg_offset", Show::whole, Keep::always, "offset"},
							{"reason"},
							{"blocked_until", Show::age, Keep::if_room, "retry"},
							{"blocking_pid", Show::whole, Keep::if_used, "pid"},
							{"error", Show::error, Keep::if_used}},
						   [&] { return blocked_of(db, queue, section_rows + 1); },
						   [&](const Row &blocked) {
							   return blocked["reason"].view() == "retry delay"
										  ? skip_command(queue, blocked["consumer_group"].text(), blocked)
										  : "";
						   },
						   true,
						   "To end the retry delays of a group:\n  " +
							   for_terminal(shell_command("run", {queue}, {"--blocked", "--group", "GROUP"})) + "\n"});
	details.push_back({"limits",
					   "Limits",
					   {group,
						{"key", Show::whole, Keep::if_used},
						{"at_limit"},
						{"in_flight"},
						{"delivered", Show::by_type, Keep::if_used},
						{"waiting_since", Show::age, Keep::if_room}},
					   [&] { return limits_of(db, queue, section_rows + 1); },
					   {},
					   true});
	if (!is_log)
		details.push_back({"key_limits",
						   "Keys with limits of their own",
						   {{"key", Show::whole}, {"options"}, {"changed_at", Show::age, Keep::if_room, "changed"}},
						   [&] {
							   return db.run(
								   "SELECT key, options, changed_at FROM queen.list_key_limits($1, max_rows => $2)",
								   queue, section_rows + 1);
						   },
						   {},
						   true});
	if (!is_log)
		details.push_back({"types",
						   "Job types",
						   type_columns(false),
						   [&] { return job_types(db, {.queue = queue, .max_rows = section_rows + 1}); },
						   {},
						   true});
	print_record(format, found, found[0],
				 {{"queue"},
				  {"kind"},
				  {"paused"},
				  {"scheduled"},
				  {"ready"},
				  {is_log ? "in_flight" : "running"},
				  {"retrying"},
				  {"waiting", Show::by_type, Keep::if_used},
				  {"blocked", Show::by_type, Keep::if_used},
				  {"dead"},
				  {is_log ? "messages" : ""},
				  {"partitions"},
				  {"consumers", Show::by_type, Keep::always, "workers"},
				  {"oldest_ready_age", Show::seconds, Keep::if_used, "oldest"},
				  {"added_rate", Show::by_type, Keep::always, "added/s"},
				  {"completed_rate", Show::by_type, Keep::always, "completed/s"},
				  {"failed_rate", Show::by_type, Keep::if_used, "failed/s"},
				  {"collected_at", Show::age},
				  {"created_at", Show::age},
				  {"options"}},
				 "", details);
}

std::string
command_for(Remedy remedy, const Row &job)
{
	const std::string queue = job["queue"].text();
	const std::string reason = job["wait_reason"].text();

	switch (remedy)
	{
		case Remedy::run:
			return shell_command("run", {queue, job["message_id"].text()});
		case Remedy::resume:
			return shell_command("resume", {queue});
		case Remedy::raise_limit:
			return shell_command("configure", {queue, reason + "=N"});
		case Remedy::raise_key_limit:
			return shell_command("limit", {queue, job["key"].text()},
								 {reason == "rate_limit_per_key" ? "--rate-limit" : "--max-in-flight", "N"});
		case Remedy::see_workers:
			return shell_command("workers", {queue});
		case Remedy::see_status:
			return "queen status";
		default:
			return "";
	}
}

std::string
remark_on(Connection &db, const Row &job)
{
	const std::optional<JobProgress> progress = progress_of(db, job);
	const Explanation explanation = explain_job(job);
	const std::string command = command_for(explanation.remedy, job);

	return fmt::format("\n{}\n{}{}{}",
					   coloured(for_terminal(explanation.why), explanation.is_trouble ? Colour::red : Colour::bold),
					   progress ? fmt::format("Progress {}: {} {}\n", human_age(progress->age), progress->amount,
											  for_terminal(progress->text))
								: "",
					   explanation.advice.empty() ? "" : explanation.advice + "\n",
					   command.empty() ? "" : "  " + for_terminal(command) + "\n");
}

std::vector<Column>
linked_columns()
{
	return {{"name", Show::by_type, Keep::if_used},
			{"queue", Show::whole},
			{"message_id", Show::id},
			{"state", Show::state},
			{"result", Show::by_type, Keep::if_used},
			{"why", Show::by_type, Keep::if_used}};
}

Result
rows_of_way(Connection &db, const std::vector<FlowJob> &way)
{
	Statement rows("SELECT * FROM unnest(");

	for (const auto field : {&FlowJob::name, &FlowJob::queue, &FlowJob::state, &FlowJob::why, &FlowJob::id})
	{
		std::vector<OptionalText> values;

		for (const FlowJob &job : way)
			values.push_back((job.*field).empty() ? OptionalText() : job.*field);
		rows.array(values).sql(field == &FlowJob::id ? Sql("::uuid[])") : Sql("::text[], "));
	}
	return db.run(rows.sql(" w (name, queue, state, why, message_id)"));
}

std::string
advice_on_holdup(const FlowJob &job)
{
	if (!job.is_visible)
		return "This role may not read the queue of the last one, or it has just ended.\n";
	return fmt::format("{}\n  {}\n",
					   job.state == "dead" ? "Remove the cause of the error, and retry the dead job:"
										   : "See the job at the end:",
					   for_terminal(shell_command(job.state == "dead" ? "run" : "show", {job.queue, job.id})));
}

/* Adds nothing for a job without steps and links. */
void
add_flow_details(Connection &db, RowFormat format, const FlowJob &job, std::vector<Detail> &details)
{
	const auto read = [&](const char *only, int max_rows, const OptionalText &step = {}) {
		return read_steps(db, job, {only, max_rows, step, {}, format == RowFormat::table});
	};
	const auto add = [&](const char *name, const std::string &title, const std::vector<Column> &columns,
						 const Result &rows, const std::string &ending = {}) {
		details.push_back({name, title, columns, [rows] { return rows; }, {}, true, ending});
	};
	const Result steps = read("steps", section_rows + 1);
	const Result dependents = read("dependents", section_rows + 1);

	if (steps.empty() && dependents.empty())
		return;

	const std::string step = current_step(db, job).value_or("needs");
	const Result jobs = read("jobs", first_linked_jobs, step);
	const std::vector<FlowJob> way = way_to_holdup(db, job);

	add("steps", "Steps",
		{{"step"},
		 {"kind"},
		 {"state", Show::state},
		 {"total", Show::by_type, Keep::if_used, "jobs"},
		 {"ended", Show::by_type, Keep::if_used},
		 {"completed", Show::by_type, Keep::if_used},
		 {"wait_until", Show::age, Keep::if_used, "ends"},
		 {"result", Show::by_type, Keep::if_used}},
		steps);
	add("jobs", step == "needs" ? "Needs" : "Children of " + for_terminal(step), linked_columns(), jobs,
		jobs.size() < first_linked_jobs
			? ""
			: "To list all:\n  " + for_terminal(shell_command("show", {job.queue, job.id}, {"--step", step})) + "\n");
	add("dependents", "Needed by", linked_columns(), dependents);
	add("held_up_by", way.size() > 1 ? "Held up by (each waits for the next)" : "Held up by", linked_columns(),
		rows_of_way(db, way), way.empty() ? "" : advice_on_holdup(way.back()));
}

void
list_jobs_of_step(Connection &db, RowFormat format, const FoundMessage &found, const std::string &step,
				  const std::string &only)
{
	if (found.part.source != Source::jobs ||
		run_with_right(db, "reader", select_steps(db, flow_job(found.row), {"steps", 1, step})).empty())
		throw Error(fmt::format("{} has no step \"{}\"", found.row["message_id"].view(), step),
					"Without --step, the steps of a job are shown.");

	RowPrinter printer(format, linked_columns());
	Pager pager;

	for (OptionalText after;;)
	{
		const Result page = pager.run(
			db, select_steps(db, flow_job(found.row), {only, pager.rows, step, after, format == RowFormat::table}));

		printer.print(page);
		if (page.empty())
			break;
		after = page[page.size() - 1]["_after"].optional();
	}
	if (printer.count == 0 && format == RowFormat::table)
		note("The step has no such jobs.");
}

void
show_message(Connection &db, RowFormat format, const FoundMessage &found)
{
	const bool is_job = found.part.source == Source::jobs;
	std::vector<Detail> details;

	/* in NDJSON, attempt_history has them */
	if (is_job && format == RowFormat::table)
		details.push_back({"",
						   "Attempts",
						   {{"attempt"},
							{"outcome", Show::state},
							{"started_at", Show::age, Keep::always, "started"},
							{"duration"},
							{"application_name", Show::by_type, Keep::if_room, "worker"},
							{"error", Show::error, Keep::if_used}},
						   [&] { return attempts_of(db, found.row); }});
	try
	{
		if (is_job && format != RowFormat::csv)
			add_flow_details(db, format, flow_job(found.row), details);
	}
	catch (const Error &error)
	{
		if (!is_out_of_reach(error))
			throw;
		if (found.row["state"].view() == "waiting")
			note("Seeing its flow needs the reader or producer right.");
	}
	if (found.part.source == Source::log)
		details.push_back({"groups",
						   "Consumer groups",
						   {{"consumer_group", Show::whole, Keep::always, "group"},
							{"state", Show::state},
							{"ahead", Show::by_type, Keep::if_used},
							{"attempts", Show::by_type, Keep::if_used},
							{"retry_at", Show::age, Keep::if_used, "retry"},
							{"error", Show::error, Keep::if_used}},
						   [&] { return standings_of(db, found.row); },
						   [&](const Row &group) {
							   return group["state"].view() == "retrying"
										  ? skip_command(found.part.queue, group["consumer_group"].text(), found.row)
										  : "";
						   }});
	print_record(format, found.result, found.row,
				 {{"type"},
				  {"arguments"},
				  {"queue"},
				  {"message_id"},
				  {"state", Show::state},
				  {"partition"},
				  {"msg_offset", Show::whole},
				  {"consumer_group"},
				  {"key"},
				  {"priority"},
				  {"attempts"},
				  {"max_attempts"},
				  {"created_at", Show::age},
				  {is_job ? "run_at" : "enqueued_at", Show::age},
				  {is_job ? "started_at" : "wait_until", Show::age},
				  {"visible_until", Show::age},
				  {"finished_at", Show::age},
				  {"expires_at", Show::age},
				  {"duration"},
				  {"pid", Show::whole},
				  {"application_name"},
				  {"producer"},
				  {"timer_key"},
				  {"headers", Show::by_type, Keep::if_used},
				  {"message"},
				  {"payload"},
				  {"result"},
				  {"last_error"}},
				 is_job && format == RowFormat::table ? remark_on(db, found.row) : "", details);
}

void
print_content(const Row &row)
{
	const bool is_json = !row["message"].is_null();
	const std::string content = is_json ? row["message"].text() : row["payload"].bytes();

	write_output(output_is_terminal() ? for_terminal(content, true) + "\n" : is_json ? content + "\n" : content);
}

std::string
chosen_id(Connection &db, const Arguments &arguments)
{
	const std::string partition = arguments.text("partition").value_or("Default");
	const std::int64_t offset = arguments.integer("offset", 0, 0, INT64_MAX);

	if (const OptionalText id = id_at_offset(db, arguments.operands[0], partition, offset))
		return *id;
	throw Error(fmt::format("partition \"{}\" has no message at offset {}", partition, offset),
				"\"queen ls QUEUE --partitions\" shows the offsets that are retained.");
}

ExitStatus
show_runs(const Arguments &arguments, RowFormat format)
{
	if (arguments.operand(1))
		throw UsageError("an id and --cron cannot be used together");

	const Result runs = cron_runs(*arguments.connect(), arguments.operands[0], *arguments.text("cron"));

	RowPrinter(format, {{"due_at", Show::age, Keep::always, "due"},
						{"outcome", Show::state},
						{"skipped", Show::by_type, Keep::if_used},
						{"duration"},
						{"attempts"},
						{"message_id", Show::id},
						{"error", Show::error, Keep::if_used}})
		.print(runs);
	if (runs.empty() && format == RowFormat::table)
		note("The rule has not been due yet, or there is no such rule.");
	return ExitStatus::ok;
}

ExitStatus
show(const Arguments &arguments)
{
	const RowFormat format = row_format(arguments);
	OptionalText queue = arguments.operand(0);
	OptionalText id = arguments.operand(1);
	const OptionalText only = arguments.text("only");
	const bool may_be_id = is_uuid(*queue) || is_short_id(*queue);

	arguments.at_most_one_of({"raw", "format"});
	arguments.at_most_one_of({"raw", "step"});
	for (const char *option : {"raw", "step", "only", "offset", "partition"})
		arguments.at_most_one_of({"cron", option});
	if (arguments.has("cron"))
		return show_runs(arguments, format);
	if (only && (!arguments.has("step") || (only != "unfinished" && only != "dead")))
		throw UsageError("--only needs --step, and must be unfinished or dead");
	if (!id && !may_be_id && arguments.has("step"))
		throw UsageError("a job is needed", "Add its id.");
	if (id && arguments.has("offset"))
		throw UsageError("an id and --offset cannot be used together");
	if (!id && !arguments.has("offset") && !may_be_id && (arguments.has("raw") || arguments.has("partition")))
		throw UsageError("a message is needed", "Add its id, or --offset.");

	const auto db = arguments.connect();

	if (arguments.has("offset"))
		id = chosen_id(*db, arguments);
	if (!id)
	{
		/* a role that is limited to some queues may not even ask about other names */
		const auto is_named = [&](const QueueName &other) { return other.name == *queue; };

		if (!may_be_id || (is_short_id(*queue) && !may_call(*db, "describe_queues", Statement())) ||
			std::ranges::any_of(queue_names(*db, {}), is_named))
		{
			const Result found = describe_queues(*db, queue);

			if (found.empty())
				throw no_such_queue(*queue);
			show_queue(*db, format, *queue, found);
			return ExitStatus::ok;
		}
		std::swap(id, queue);
	}

	const std::optional<FoundMessage> found = find_message(*db, queue, *id, arguments.text("partition"));

	if (!found)
		db->require_all_nodes("finding this message");
	if (!found)
		throw Error(fmt::format("there is no message {} in {}", *id,
								queue ? "queue \"" + *queue + "\"" : "any queue that this role may read"),
					"Its transaction may not have committed, or it is gone: a finished job is kept only with the "
					"option keep_finished. For another id, such as a Celery task's, use queen search.");
	if (arguments.has("raw"))
		print_content(found->row);
	else if (const OptionalText step = arguments.text("step"))
		list_jobs_of_step(*db, format, *found, *step, only.value_or("jobs"));
	else
		show_message(*db, format, *found);
	return ExitStatus::ok;
}

const CommandEntry show_entry({
	"show",
	Section::look,
	"[QUEUE] [ID]",
	1,
	2,
	"show a queue, or one job or message",
	"With a queue, shows its counts, options, consumer groups, and the first 100 blocked partitions, limits and job types.\n"
	"With an id or its last 8 digits, shows that job with its attempts, why it is not running and what to do; or that message of a log with "
	"where each group stands. If the queue is left out, all queues are searched. The exit status is 1 if there is no "
	"such message.\n"
	"A job of a flow also shows its steps, its first 20 needs or children, its dependents, and the job that holds it up.",
	{{"partition", 0, "PARTITION", "the partition of the message"},
	 {"offset", 0, "OFFSET", "the message at this offset, in place of an id"},
	 {"step", 0, "STEP", "list only the jobs of this step, all of them; that of a job's needs is \"needs\""},
	 {"only", 0, "WHICH", "with --step: the unfinished or the dead ones"},
	 {"cron", 0, "KEY", "list the last runs of this cron rule"},
	 {"raw", 0, nullptr, "print only the content: JSON and a newline, or the very bytes"},
	 format_option},
	{{"A queue", "queen show mail"},
	 {"Why is this job not running?", "queen show 01a22986-7a10-7c42-8f6e-a3d9e1c24715"},
	 {"Save a message of a log", "queen show orders --partition customer-7 --offset 0 --raw >order.json"}},
	show,
});

} // namespace

} // namespace queen::cli
