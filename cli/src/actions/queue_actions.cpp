/*
 * queue_actions.cpp: skipping a message, retrying blocked partitions, and pausing.
 */
#include <fmt/format.h>

#include "actions/plan.h"
#include "output/units.h"

namespace queen::cli
{

namespace
{

/* Shows the message that the group gets next, and fixes its offset. */
void
look_at_next_message(Plan &plan, const std::string &group, const std::string &partition)
{
	const std::optional<std::int64_t> offset = plan.number("offset");
	/* in the order of bytes, a name comes before all others that begin with it */
	Statement query =
		Statement("SELECT p.state, m.* FROM queen.list_partitions($1, 1, prefix => $2, consumer_group => $3) p "
				  "LEFT JOIN queen.peek($1",
				  plan.queue, partition, group);

	query.sql(", p.partition, greatest(p.committed + 1, $1), 100) m ON ", offset.value_or(0));
	/* the group passes over the dead letters that were retried for other groups, and over their backfills */
	query.sql("NOT coalesce(m.headers -> 'queen_redriven' @> jsonb_build_object('to_group_only', true, "
			  "'new_message_id', m.message_id) AND NOT m.headers #> '{queen_redriven,consumer_groups}' ? $1, false) "
			  "AND coalesce(m.headers #> '{queen_backfill,consumer_groups}' ? $1, true) "
			  "WHERE p.partition = $2 ORDER BY m.msg_offset LIMIT 1",
			  group, partition);

	const Result next = plan.connection.run(query);

	plan.touch(0, "message");
	if (next.empty())
		plan.obstacle = fmt::format("Queue {} has no partition {}.", in_quotes(plan.queue), in_quotes(partition));
	else if (next[0]["msg_offset"].is_null())
		plan.obstacle = fmt::format("Group {} has no message left in this partition.", in_quotes(group));
	else if (offset && offset != next[0]["msg_offset"].integer())
		plan.obstacle = fmt::format("The next message has offset {}, not {}.", next[0]["msg_offset"].view(), *offset);
	if (!plan.obstacle.empty())
		return;
	plan.touch(1, "message");
	plan.parameters["offset"] = next[0]["msg_offset"].text();
	plan.tell("Offset", next[0]["msg_offset"]);
	plan.tell("Message", next[0]["message"]);
	plan.tell("Payload", next[0]["payload"]);
	if (next[0]["state"].view() == "blocked")
		return;
	/* a command that is repeated without an offset would go on to the healthy messages */
	plan.needs_consent = !offset;
	plan.effect = "This message is not waiting for a retry, so it may be healthy. " + plan.effect;
}

} // namespace

void
plan_skip(Plan &plan)
{
	const std::string group = plan.required("group");
	const std::string partition = plan.required("partition");

	plan.title = "Skip a message of queue " + in_quotes(plan.queue);
	plan.verb = "Skip";
	plan.effect = "It becomes a dead letter, which you can retry later, and the partition continues at once.";
	plan.facts = {{"Group", group}, {"Partition", partition}};
	if (plan.is_preview)
		look_at_next_message(plan, group, partition);
	if (!plan.obstacle.empty())
		return;
	plan.required("offset");

	const std::int64_t offset = *plan.number("offset");

	plan.statement = plan.call("skip").sql(", $1, $2, $3)", group, partition, offset);
	plan.judge = [=](const Result &result) {
		if (result.value().is_null())
			return unchanged(fmt::format("The message at offset {} is not the next one of this group.", offset));
		return changed(1, fmt::format("The message at offset {} of partition {} is now a dead letter of group {}.",
									  offset, in_quotes(partition), in_quotes(group)));
	};
}

void
plan_retry_blocked(Plan &plan)
{
	const std::string group = plan.required("group");
	const OptionalText partition = plan.optional("partition");

	plan.title = "Retry the blocked partitions of queue " + in_quotes(plan.queue);
	plan.verb = "Retry now";
	plan.effect = "The messages that wait for a retry are delivered now. Each partition keeps its order.";
	plan.facts = {{"Group", group}, {partition ? "Partition" : "Partitions", partition.value_or("all")}};
	plan.statement = plan.call("retry_blocked").sql(", $1", group);
	if (partition)
		plan.statement.sql(", jsonb_build_object('partition', $1::text)", *partition);
	plan.statement.sql(")");
	plan.judge = [group](const Result &result) {
		const std::int64_t count = result.value().integer();

		return count > 0 ? changed(count, fmt::format("Group {} retries {} now.", in_quotes(group),
													  counted(count, "partition")))
						 : unchanged(fmt::format("No partition of group {} waits for a retry.", in_quotes(group)));
	};
}

void
plan_pause_or_resume(Plan &plan)
{
	const bool pause = plan.action == "pause";
	const OptionalText group = plan.optional("group");
	const std::string target = (group ? "group " + in_quotes(*group) + " of " : "") + "queue " + in_quotes(plan.queue);

	plan.verb = pause ? "Pause" : "Resume";
	plan.title = plan.verb + " " + target;
	plan.effect = pause ? "Nothing more is delivered until you resume it. Messages are still accepted, and workers can "
						  "finish those that they have."
						: "Deliveries begin again. A queue and its groups are paused independently.";
	plan.statement = plan.call(pause ? Sql("pause") : Sql("resume")).named("consumer_group", group).sql(")");
	plan.judge = [pause, target](const Result &result) {
		if (result.value().boolean())
			return changed(1, (pause ? "Paused " : "Resumed ") + target + ".");
		return unchanged("The " + target + (pause ? " is already paused." : " is not paused."));
	};
}

} // namespace queen::cli
