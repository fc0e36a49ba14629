/*
 * sweeping_actions.cpp: moving a consumer group, and purging or dropping a queue.
 */
#include <fmt/format.h>

#include "actions/plan.h"
#include "output/units.h"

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
};

/* An item for FROM with a row for each partition: the offset that the group gets next, and the target. */
Statement
moves_of(const Plan &plan, const Seek &seek)
{
	Statement moves("(SELECT p.partition, p.first_offset, greatest(p.committed + 1, p.first_offset) AS next, "
					"greatest(p.first_offset, least(p.end_offset + 1, ");

	if (seek.time)
		moves.sql("(SELECT msg_offset FROM queen.list_messages(")
			.value(plan.queue)
			.sql(", 1, p.partition, order_by => 'oldest'")
			.named("since", seek.time)
			.sql(") LIMIT 1)");
	else
		moves.value(seek.offset.value_or(INT64_MAX));
	/* in the order of bytes, a name comes before all others that begin with it */
	moves.sql(")) AS target FROM queen.list_partitions(")
		.value(plan.queue)
		.named("max_rows", seek.partition ? 1 : INT32_MAX)
		.named("prefix", seek.partition)
		.named("consumer_group", seek.group)
		.sql(") p");
	if (seek.partition)
		moves.sql(" WHERE p.partition = ").value(*seek.partition);
	return moves.sql(" OFFSET 0) moves");
}

void
look_at_moves(Plan &plan, const Seek &seek)
{
	const auto sums =
		plan.look(Statement("SELECT count(*), sum(greatest(target - next, 0)), sum(greatest(next - target, 0)) FROM ")
					  .append(moves_of(plan, seek)));

	plan.touches = "an unknown number of messages";
	if (sums)
	{
		const std::int64_t skipped = (*sums)[0][1].integer();
		const std::int64_t repeated = (*sums)[0][2].integer();

		plan.touch(skipped + repeated, "message");
		plan.touches += fmt::format(" ({} skipped, {} delivered again)", human_count(skipped), human_count(repeated));
		if (sums->value().integer() == 0 && seek.partition)
			plan.obstacle =
				fmt::format("Queue {} has no partition {}.", in_quotes(plan.queue), in_quotes(*seek.partition));
	}
	plan.take_sample([&](std::int64_t max_rows) {
		return Statement(
				   "SELECT m.*, CASE WHEN target > next THEN 'skipped' ELSE 'repeated' END AS state, NULL::text AS error FROM ")
			.append(moves_of(plan, seek))
			.sql(", queen.peek(")
			.value(plan.queue)
			.sql(", moves.partition, least(next, target), least(greatest(abs(target - next), 1), ")
			.value(max_rows)
			.sql(")::integer) m WHERE next <> target AND m.msg_offset < greatest(next, target) LIMIT ")
			.value(max_rows);
	});
}

/* Says so if retention has deleted a part of what the seek asks for. */
void
look_at_retention(Plan &plan, const Seek &seek)
{
	if (!seek.time && !seek.offset)
		return;

	Statement query = Statement("SELECT until FROM queen.deleted_until(")
						  .value(plan.queue)
						  .named("partition", seek.partition)
						  .sql(") until WHERE until >= ")
						  .value(seek.time.value_or("-infinity"))
						  .sql("::timestamptz");

	if (seek.offset > 0)
		query.sql(" AND EXISTS (SELECT FROM ")
			.append(moves_of(plan, seek))
			.sql(" WHERE first_offset > ")
			.value(*seek.offset)
			.sql(")");
	if (const auto found = plan.glance(query); found && !found->empty())
		plan.effect =
			fmt::format("This replay is incomplete: retention has deleted messages that were pushed up to {}. {}",
						found->value().text(), plan.effect);
}

/* Adds a fact, unless there are none. */
void
tell_count(Plan &plan, const char *label, Sql before, Sql after = ")")
{
	if (const auto found = plan.glance(Statement(before).value(plan.queue).sql(after)); !found)
		plan.facts.push_back({label, "could not be counted"});
	else if (found->value().integer() > 0)
		plan.facts.push_back({label, human_count(found->value().integer())});
}

void
look_at_log(Plan &plan)
{
	plan.touches = "an unknown number of messages";
	if (const auto found = plan.glance(
			Statement("SELECT sum(messages) FROM queen.list_partitions(").value(plan.queue).sql(", 2147483647)")))
		plan.touch(found->value().integer(), "message");
	tell_count(plan, "Consumer groups", "SELECT count(*) FROM queen.list_groups(");
	tell_count(plan, "Not yet completed by the slowest group", "SELECT max(lag) FROM queen.list_groups(");
	plan.take_sample([&](std::int64_t max_rows) {
		return Statement("SELECT *, 'retained' AS state, NULL::text AS error FROM queen.list_messages(")
			.value(plan.queue)
			.named("max_rows", max_rows)
			.sql(", order_by => 'partition')");
	});
}

void
look_at_all_jobs(Plan &plan, const std::string &states)
{
	const Statement criteria = Statement().named("state", states);

	plan.touch_jobs(criteria, states);
	plan.sample_jobs(criteria);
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
	return plan.ask_flag("allow_gap", "Even if the replay is incomplete",
						 "Retention may have deleted some messages from there on, or earlier ones may be skipped.");
}

void
plan_move(Plan &plan, Seek seek, const OptionalText &to, const Statement &consent)
{
	const std::string target = to ? "the " + *to : seek.time ? *seek.time : fmt::format("offset {}", *seek.offset);
	const std::string move =
		fmt::format("group {} of queue {} to {}", in_quotes(seek.group), in_quotes(plan.queue), target);
	const Statement gap = to == "end" ? Statement() : consent;

	if (to == "beginning")
		seek.offset = 0;
	plan.title = "Move " + move;
	plan.verb = "Move the group";
	plan.effect =
		"The group gets each message that the log has from there on, and none before. Its workers lose their leases. "
		"Its present positions are not kept.";
	plan.destroys = plan.needs_consent = plan.is_bulk = true;
	plan.facts.push_back({seek.partition ? "Partition" : "Partitions", seek.partition.value_or("all")});
	look_at_moves(plan, seek);
	look_at_retention(plan, seek);
	plan.statement = plan.call(seek.offset ? Sql("seek")
							   : seek.time ? Sql("seek_to_time")
										   : Sql("seek_to_end"))
						 .sql(", ")
						 .value(seek.group);
	if (seek.offset)
		plan.statement.named("msg_offset", *seek.offset);
	plan.statement.named("at", seek.time).named("partition", seek.partition).append(gap).sql(")");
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
	const OptionalText position =
		plan.ask({"position", "Move to", "", "beginning, end, or a time such as 2027-01-31 09:00+01"});
	const Statement gap = ask_allow_gap(plan);
	const bool is_time = position != "beginning" && position != "end";

	plan.title = fmt::format("Move group {} of queue {}", in_quotes(group), in_quotes(plan.queue));
	plan.verb = "Move the group";
	plan.effect = "Moving back repeats messages, and moving forward passes over them. This cannot be undone.";
	plan.destroys = true;
	if (position)
		plan_move(plan, {group, {}, is_time ? position : std::nullopt, {}}, is_time ? std::nullopt : position, gap);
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
	{
		look_at_all_jobs(plan, "scheduled, ready, running, retrying, waiting");
		plan.effect = "Timers and cron rules are counted as scheduled, too. " + plan.effect;
	}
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
		look_at_all_jobs(plan,
						 "scheduled, ready, running, retrying, dead, completed, cancelled, expired, replaced, waiting");
	else
		tell_count(plan, "Timers", "SELECT queen.count_timers(");
	tell_count(plan, "Cron rules", "SELECT count(*) FROM queen.list_cron_rules(");
	if (kind == "log")
	{
		tell_count(plan, "Dead letters", "SELECT sum(count) FROM queen.list_dead_causes(",
				   ", max_rows => 1, max_examined => 2147483647)");
		look_at_log(plan);
	}
	/* timers and rules can wait for a queue that does not exist yet */
	if (kind.empty() && plan.facts.empty())
		plan.obstacle = no_queue(plan);
}

} // namespace queen::cli
