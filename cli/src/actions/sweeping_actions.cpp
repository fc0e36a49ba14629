/*
 * sweeping_actions.cpp: moving a consumer group, and purging or dropping a queue.
 */
#include <fmt/format.h>

#include "actions/plan.h"
#include "base/text.h"
#include "output/units.h"
#include "output/values.h"
#include "queries/typed_time.h"

namespace queen::cli
{

namespace
{

struct Seek
{
	std::string group;
	OptionalText partition;
	OptionalText time;
	std::optional<std::int64_t> offset; /* without this and a time: the end */
	bool is_to_end = false;				/* as it was at that time, so that no partition moves back */
};

/* An item for FROM with a row for each partition: the offset that the group gets next, and the target. */
Statement
moves_of(const Plan &plan, const Seek &seek)
{
	Statement moves("(SELECT p.partition, p.first_offset, greatest(p.committed + 1, p.first_offset) AS next, "
					"greatest(p.first_offset, ");

	moves.sql(seek.is_to_end ? Sql("p.committed + 1, ") : Sql("")).sql("least(p.end_offset + 1, ");
	if (seek.time)
		moves.sql("(SELECT msg_offset FROM queen.list_messages($1, 1, p.partition, order_by => 'oldest', since => $2) "
				  "LIMIT 1)",
				  plan.queue, seek.time);
	else
		moves.value(seek.offset.value_or(INT64_MAX));
	/* in the order of bytes, a name comes before all others that begin with it */
	moves.sql(")) AS target FROM queen.list_partitions($1, max_rows => $2, prefix => $3, consumer_group => $4) p",
			  plan.queue, seek.partition ? 1 : INT32_MAX, seek.partition, seek.group);
	if (seek.partition)
		moves.sql(" WHERE p.partition = $1", *seek.partition);
	return moves.sql(" OFFSET 0) moves");
}

std::string
gap_note(const Plan &plan)
{
	return plan.flag("allow_gap") ? "" : " It is refused unless you allow a gap.";
}

void
look_at_moves(Plan &plan, const Seek &seek)
{
	const auto sums =
		plan.look(Statement("SELECT count(*), sum(greatest(target - next, 0)), sum(greatest(next - target, 0)) FROM $1",
							moves_of(plan, seek)));

	plan.touches = "an unknown number of messages";
	plan.stakes["skipped"] = sums ? std::optional((*sums)[0][1].integer()) : std::nullopt;
	if (sums)
	{
		const std::int64_t skipped = (*sums)[0][1].integer();
		const std::int64_t repeated = (*sums)[0][2].integer();

		plan.touch(skipped + repeated, "message");
		plan.touches += fmt::format(" ({} skipped, {} delivered again)", human_count(skipped), human_count(repeated));
		if (skipped > 0 && seek.time && !seek.is_to_end && !plan.stakes.contains("future"))
			plan.warn("skips", 1, "The group has not got that far, so this skips messages." + gap_note(plan));
		if (sums->value().integer() == 0 && seek.partition)
			plan.obstacle =
				fmt::format("Queue {} has no partition {}.", in_quotes(plan.queue), in_quotes(*seek.partition));
	}
	plan.take_sample([&](std::int64_t max_rows) {
		return Statement(
			"SELECT m.*, "
			"CASE WHEN target > next THEN 'skipped' ELSE 'repeated' END AS state, NULL::text AS error "
			"FROM $1, queen.peek($2, moves.partition, least(next, target), least(greatest(abs(target - next), "
			"1), $3)::integer) m WHERE next <> target AND m.msg_offset < greatest(next, target) LIMIT $3",
			moves_of(plan, seek), plan.queue, max_rows);
	});
}

/* Says so if retention has deleted a part of what the seek asks for. */
void
look_at_retention(Plan &plan, const Seek &seek)
{
	if ((!seek.time && !seek.offset) || seek.is_to_end)
		return;

	Statement query =
		Statement("SELECT until FROM queen.deleted_until($1, partition => $2) until WHERE until >= $3::timestamptz",
				  plan.queue, seek.partition, seek.time.value_or("-infinity"));

	if (seek.offset > 0)
		query.sql(" AND EXISTS (SELECT FROM $1 WHERE first_offset > $2)", moves_of(plan, seek), *seek.offset);
	if (const auto found = plan.glance(query); found && !found->empty())
	{
		plan.warn("gap", 1, "This replay is incomplete: retention has deleted some of its messages." + gap_note(plan));
		plan.facts.push_back({"Deleted up to", found->value().text(), true});
	}
}

/* Adds a fact, unless there are none. */
void
tell_count(Plan &plan, const char *label, Sql query)
{
	if (const auto found = plan.glance(Statement(query, plan.queue)); !found)
		plan.facts.push_back({label, "could not be counted"});
	else if (found->value().integer() > 0)
		plan.facts.push_back({label, human_count(found->value().integer())});
}

void
look_at_log(Plan &plan)
{
	plan.touch_counted(
		plan.glance(Statement("SELECT sum(messages) FROM queen.list_partitions($1, 2147483647)", plan.queue)),
		"message");
	plan.stakes["messages"] = plan.with_margin(plan.count);
	tell_count(plan, "Consumer groups", "SELECT count(*) FROM queen.list_groups($1)");
	tell_count(plan, "Not yet completed by the slowest group", "SELECT max(lag) FROM queen.list_groups($1)");
	plan.take_sample([&](std::int64_t max_rows) {
		return Statement("SELECT *, 'retained' AS state, NULL::text AS error "
						 "FROM queen.list_messages($1, max_rows => $2, order_by => 'partition')",
						 plan.queue, max_rows);
	});
}

/* A purge spares timers and cron rules, which are listed as scheduled jobs. */
void
look_at_all_jobs(Plan &plan, const std::string &states, bool spares_timers)
{
	const Statement criteria = Statement().named("state", states);
	const Statement timers = Statement("(SELECT count(timer_key) $1)", plan.from_jobs(Statement(", 'scheduled'")));

	plan.touch_jobs(criteria, spares_timers ? timers : Statement("0"));
	plan.stakes["jobs"] = plan.with_margin(plan.count);
	plan.take_sample([&](std::int64_t max_rows) {
		return Statement("SELECT *, last_error AS error $1",
						 plan.from_jobs(Statement("$1, max_rows => $2", criteria, max_rows)))
			.sql(spares_timers ? Sql(" WHERE state <> 'scheduled' OR timer_key IS NULL") : Sql(""));
	});
	plan.warn_of_flows(plan.from_jobs(Statement(R"(, headers => '{"queen_in_flow": true}')")), false);
}

std::string
no_queue(const Plan &plan)
{
	return "There is no queue " + in_quotes(plan.queue) + ".";
}

void
plan_removal(Plan &plan, Sql function, const char *verb, const char *done)
{
	plan.verb = fmt::format("{} the queue", verb);
	plan.title = fmt::format("{} queue {}", verb, in_quotes(plan.queue));
	plan.destroys = plan.needs_consent = plan.is_bulk = true;
	plan.statement = plan.call(function).sql(")");
	plan.judge = [done, queue = plan.queue, absent = no_queue(plan)](const Result &result) {
		return result.value().boolean() ? changed(1, fmt::format("{} queue {}.", done, in_quotes(queue)))
										: unchanged(absent);
	};
}

Statement
ask_allow_gap(Plan &plan)
{
	return plan.ask_flag("allow_gap", "Allow a gap",
						 "Retention may have deleted some messages from there on, or earlier ones may be skipped.");
}

/* Shows how far from now the time is, which is where a wrong zone stands out. Returns true if it is in the future. */
bool
look_at_time(Plan &plan, const std::string &time)
{
	const std::string now =
		plan.connection.run("SELECT $1::timestamptz", plan.optional("as_of").value_or("now")).value().text();
	const double age = epoch_of(now) - epoch_of(time);

	plan.facts.push_back({"Time", time, true});
	plan.facts.push_back({"That is", human_age(age)});
	if (age < 0)
		plan.warn("future", 1,
				  "This time is in the future, so the group moves to the end and skips all that it has left.");
	return age < 0;
}

Statement
seek_statement(const Plan &plan, const Seek &seek, const Statement &gap)
{
	if (seek.is_to_end)
	{
		Statement moves =
			Statement("SELECT count(queen.seek_to_time($1, $2, at => $3, partition => partition, allow_gap => true)) "
					  "FROM queen.list_partitions($1, 2147483647, prefix => $4, consumer_group => $2) "
					  "WHERE oldest_at < $5",
					  plan.queue, seek.group, seek.time, seek.partition, *seek.time);

		return seek.partition ? moves.sql(" AND partition = $1", *seek.partition) : moves;
	}

	Statement move = plan.call(seek.offset ? Sql("seek")
							   : seek.time ? Sql("seek_to_time")
										   : Sql("seek_to_end"))
						 .sql(", $1", seek.group);

	if (seek.offset)
		move.named("msg_offset", *seek.offset);
	return move.named("at", seek.time).named("partition", seek.partition).append(gap).sql(")");
}

void
plan_move(Plan &plan, Seek seek, const OptionalText &to, const Statement &consent)
{
	const bool is_to_end = to == "end" || (seek.time && look_at_time(plan, *seek.time));
	const std::string target = is_to_end   ? "the end"
							   : to		   ? "the " + *to
							   : seek.time ? short_time(*seek.time)
										   : fmt::format("offset {}", *seek.offset);
	const std::string move =
		fmt::format("group {} of queue {} to {}", in_quotes(seek.group), in_quotes(plan.queue), target);

	plan.title = "Move " + move;
	plan.verb = "Move the group";
	plan.effect =
		"The group gets each message that the log has from there on, and none before. Its workers lose their leases. "
		"Its present positions are not kept.";
	plan.destroys = plan.needs_consent = plan.is_bulk = true;
	plan.facts.push_back({seek.partition ? "Partition" : "Partitions", seek.partition.value_or("all")});
	if (to == "beginning")
		seek.offset = 0;
	/* what is pushed while a person decides was not shown, and must not be skipped */
	if (is_to_end && plan.optional("as_of"))
	{
		seek.time = plan.optional("as_of");
		seek.is_to_end = true;
	}
	look_at_moves(plan, seek);
	look_at_retention(plan, seek);
	plan.statement = seek_statement(plan, seek, to == "end" ? Statement() : consent);
	plan.judge = [move](const Result &result) {
		return changed(result.value().integer(),
					   fmt::format("Moved {} in {}.", move, counted(result.value().integer(), "partition")));
	};
}

} // namespace

void
plan_seek(Plan &plan)
{
	const Seek seek = {plan.required("group"), plan.optional("partition"), plan.optional("time"),
					   plan.number("offset")};
	const OptionalText to = plan.optional("to");

	if (to.has_value() + seek.time.has_value() + seek.offset.has_value() != 1 ||
		(to && to != "beginning" && to != "end"))
		throw UsageError("one position is needed", "Choose the beginning, the end, a time or an offset.");
	if (seek.offset && !seek.partition)
		throw UsageError("an offset needs a partition", "Each partition counts its own offsets.");
	plan_move(plan, seek, to, ask_allow_gap(plan));
}

/* The same for a page, which asks for the position in one field. */
void
plan_move_group(Plan &plan)
{
	const std::string group = plan.required("group");
	const OptionalText zone = plan.optional("zone");
	const std::string help = fmt::format("beginning, end, or a time such as {}.", queries::time_examples);
	const OptionalText position =
		plan.ask({.name = "position",
				  .label = "Move to",
				  .help = fmt::format("{} Times are in {}, unless you add an offset.", help,
									  zone ? zone->substr(0, zone->find(' ')) : "the database's zone"),
				  .takes_time = true});
	const Statement gap = ask_allow_gap(plan);

	plan.title = fmt::format("Move group {} of queue {}", in_quotes(group), in_quotes(plan.queue));
	plan.verb = "Move the group";
	plan.effect = "Moving back repeats messages, and moving forward passes over them. This cannot be undone.";
	plan.destroys = plan.asks_first = true;
	if (!position)
		return;
	if (const std::string word = lower_case(without_blanks(*position)); word == "beginning" || word == "end")
		return plan_move(plan, {group}, word, gap);

	const OptionalText time = queries::read_time(plan.connection, *position, plan.optional("as_of"), zone);

	if (!time)
		throw UsageError("invalid value " + in_quotes(*position) + " for \"Move to\"", "It must be " + help);
	plan_move(plan, {group, {}, time}, {}, gap);
}

void
plan_purge(Plan &plan)
{
	plan_removal(plan, "purge_queue", "Purge", "Purged");
	if (!plan.is_preview)
		return;
	plan.effect =
		"All messages that the queue has when you confirm are deleted, also those that workers hold. Its options, "
		"groups, dead letters, finished jobs, timers and cron rules stay. This cannot be undone.";
	if (const std::string kind = plan.kind(); kind.empty())
		plan.obstacle = no_queue(plan);
	else if (kind == "log")
		look_at_log(plan);
	else
		look_at_all_jobs(plan, "scheduled, ready, running, retrying, waiting", true);
}

void
plan_drop(Plan &plan)
{
	plan_removal(plan, "drop_queue", "Drop", "Dropped");
	if (!plan.is_preview)
		return;

	const std::string kind = plan.kind();

	plan.effect =
		"The queue is deleted with its messages, options, groups, dead letters, finished jobs, timers and cron "
		"rules. A producer or worker that still runs may create it again. This cannot be undone.";
	if (kind == "work")
		look_at_all_jobs(
			plan, "scheduled, ready, running, retrying, dead, completed, cancelled, expired, replaced, waiting", false);
	else
		tell_count(plan, "Timers", "SELECT queen.count_timers($1)");
	tell_count(plan, "Cron rules", "SELECT count(*) FROM queen.list_cron_rules($1)");
	if (kind == "log")
	{
		tell_count(plan, "Dead letters",
				   "SELECT sum(count) FROM queen.list_dead_causes($1, max_rows => 1, max_examined => 2147483647)");
		look_at_log(plan);
	}
	/* timers and rules can wait for a queue that does not exist yet */
	if (kind.empty() && plan.facts.empty())
		plan.obstacle = no_queue(plan);
}

} // namespace queen::cli
