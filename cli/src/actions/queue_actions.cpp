/*
 * queue_actions.cpp: skipping a message, pausing, and setting options and limits.
 */
#include <fmt/format.h>

#include "actions/plan.h"
#include "base/text.h"
#include "output/units.h"

namespace queen::cli
{

namespace
{

/* An option's value as a person types it, in JSON. */
std::string
json_of_value(const std::string &value)
{
	const bool is_number =
		value.find_first_not_of("0123456789") == std::string::npos && (value.size() == 1 || value[0] != '0');
	std::string json;

	if (value == "default")
		return "null";
	if (is_number || value == "true" || value == "false")
		return value;
	append_json_string(json, value);
	return json;
}

void
add_option(std::string &object, const std::string &name, const std::string &value)
{
	/* the server would read "retention=7" as seconds, and delete nearly everything */
	if ((name.ends_with("retention") || name == "group_expiry" || name == "keep_finished" || name == "message_ttl") &&
		value != "0" && value.find_first_not_of("0123456789. ") == std::string::npos)
		throw UsageError("invalid value " + in_quotes(value) + " for " + name, "Add a unit, as in 12h or 7d.");
	object = object.empty() ? "{" : object.substr(0, object.size() - 1) + ", ";
	append_json_string(object, name);
	object += ": " + json_of_value(value) + "}";
}

/* The parameter "options" has a line NAME=VALUE for each. */
std::string
listed_options(const Plan &plan)
{
	const std::string lines = plan.optional("options").value_or("");
	std::string object;

	for (size_t at = 0; at < lines.size();)
	{
		const std::string line = lines.substr(at, lines.find('\n', at) - at);
		const size_t equals = line.find('=');

		if (equals == std::string::npos || equals == 0 || equals + 1 == line.size())
			throw UsageError("invalid option " + in_quotes(line),
							 "Write NAME=VALUE, or NAME=default to restore an option.");
		add_option(object, line.substr(0, equals), line.substr(equals + 1));
		at += line.size() + 1;
	}
	return object;
}

/* The options in force, as rows of key and value. */
Statement
options_in_force(const Plan &plan)
{
	return Statement("(SELECT key, value FROM queen.describe_queues(")
		.value(plan.queue)
		.sql("), jsonb_each_text(options))");
}

/* Shows the old values, and warns if the queue would keep something for a shorter time than it does now. */
void
compare_options(Plan &plan, const std::string &options)
{
	if (!plan.is_preview)
		return;

	const Statement declared =
		Statement("(SELECT declared ->> key FROM queen.describe_queues(").value(plan.queue).sql("))");
	/* "default" restores what queen.declare_queue has asked for, if anything */
	const Result found = plan.connection.run(
		Statement(
			"SELECT key, old.value AS old, CASE "
			"WHEN key NOT IN ('retention', 'completed_retention', 'dead_retention', 'group_expiry', 'keep_finished') "
			"THEN false "
			"WHEN key = 'keep_finished' AND 'off' IN (old.value, new.value) THEN old.value <> 'off' "
			"WHEN new.value IS NULL THEN key NOT IN ('retention', 'group_expiry', 'dead_retention') "
			"WHEN 'off' IN (old.value, new.value) THEN new.value <> 'off' "
			"ELSE new.value::interval < old.value::interval END AS deletes FROM ")
			.append(options_in_force(plan))
			.sql(" old JOIN (SELECT key, coalesce(value, ")
			.append(declared)
			.sql(") AS value FROM jsonb_each_text(")
			.value(options)
			.sql(")) new USING (key)"));

	plan.effect = "It applies at once, and you can change it back.";
	for (const Row option : found)
	{
		plan.facts.push_back({"Present " + option["key"].text(), option["old"].text()});
		if (!option["deletes"].boolean())
			continue;
		plan.effect = fmt::format("What is older than the new {} will be deleted, and that cannot be undone.",
								  option["key"].view());
		plan.destroys = plan.needs_consent = true;
	}
}

/* The statement returns options as JSON; the outcome names the values in force of those that were set. */
void
judge_options(Plan &plan, const std::string &options, const std::string &owner)
{
	plan.judge = [&connection = plan.connection, options, owner](const Result &result) {
		const Result values = connection.run(
			Statement("SELECT string_agg(key || ' = ' || value, ', ' ORDER BY key) FROM jsonb_each_text(")
				.value(result.value().text())
				.sql(") WHERE ")
				.value(options)
				.sql("::jsonb ? key"));

		return changed(1, fmt::format("{} now has {}.", owner, values.value().view()));
	};
}

void
pause_or_resume(Plan &plan, bool pause)
{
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

/* Shows the message that the group gets next, and fixes its offset. */
void
look_at_next_message(Plan &plan, const std::string &group, const std::string &partition)
{
	const std::optional<std::int64_t> offset = plan.number("offset");
	/* in the order of bytes, a name comes before all others that begin with it */
	Statement query = Statement("SELECT p.state, m.* FROM queen.list_partitions(")
						  .value(plan.queue)
						  .sql(", 1")
						  .named("prefix", partition)
						  .named("consumer_group", group)
						  .sql(") p LEFT JOIN queen.peek(")
						  .value(plan.queue);

	query.sql(", p.partition, greatest(p.committed + 1, ").value(offset.value_or(0)).sql("), 100) m ON ");
	/* the group passes over the dead letters that were retried for other groups, and over their backfills */
	query
		.sql("NOT coalesce(m.headers -> 'queen_redriven' @> jsonb_build_object('to_group_only', true, "
			 "'new_message_id', m.message_id) AND NOT m.headers #> '{queen_redriven,consumer_groups}' ? ")
		.value(group)
		.sql(", false) AND coalesce(m.headers #> '{queen_backfill,consumer_groups}' ? ")
		.value(group)
		.sql(", true) WHERE p.partition = ")
		.value(partition)
		.sql(" ORDER BY m.msg_offset LIMIT 1");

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

	plan.statement =
		plan.call("skip").sql(", ").value(group).sql(", ").value(partition).sql(", ").value(offset).sql(")");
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
	plan.statement = plan.call("retry_blocked").sql(", ").value(group);
	if (partition)
		plan.statement.sql(", jsonb_build_object('partition', ").value(*partition).sql("::text)");
	plan.statement.sql(")");
	plan.judge = [group](const Result &result) {
		const std::int64_t count = result.value().integer();

		return count > 0 ? changed(count, fmt::format("Group {} retries {} now.", in_quotes(group),
													  counted(count, "partition")))
						 : unchanged(fmt::format("No partition of group {} waits for a retry.", in_quotes(group)));
	};
}

void
plan_pause(Plan &plan)
{
	pause_or_resume(plan, true);
}

void
plan_resume(Plan &plan)
{
	pause_or_resume(plan, false);
}

void
plan_configure(Plan &plan)
{
	std::string options = listed_options(plan);

	plan.title = "Change the options of queue " + in_quotes(plan.queue);
	plan.verb = "Change";
	if (options.empty())
	{
		const Result all =
			plan.connection.run(Statement("SELECT * FROM ").append(options_in_force(plan)).sql(" o ORDER BY key"));
		ActionInput name = {"option", "Option"};
		ActionInput value = {"value", "Value", "",
							 "A duration needs a unit, as in 10 minutes. \"default\" restores it."};
		OptionalText option = plan.optional("option");

		for (const Row row : all)
		{
			name.choices.push_back(row["key"].text());
			if (plan.is_preview && row["key"].text() == option)
				value.value = row["value"].text();
		}
		if (option)
			plan.title = fmt::format("Change {} of queue {}", *option, in_quotes(plan.queue));
		else
			option = plan.ask(name);

		const OptionalText text = plan.ask(value);

		if (!option || !text)
			return;
		add_option(options, *option, *text);
	}
	compare_options(plan, options);
	plan.statement = plan.call("configure").sql(", ").value(options).sql(")");
	judge_options(plan, options, "Queue " + in_quotes(plan.queue));
}

void
plan_create_queue(Plan &plan)
{
	const OptionalText name = plan.ask({"queue", "Name"});
	const OptionalText kind = plan.ask(
		{"kind",
		 "Kind",
		 "work",
		 "A work queue gives each job to one worker. A log gives all messages to each consumer group, in order.",
		 false,
		 {"work", "log"}});
	const std::string options = listed_options(plan);

	plan.title = "Create a queue";
	plan.verb = "Create";
	if (!name || !kind)
		return;

	const bool exists = plan.kind() == *kind;

	if (exists && !options.empty())
		compare_options(plan, options);
	plan.statement = plan.call("create_queue")
						 .sql(", ")
						 .value(*kind)
						 .named("options", options.empty() ? std::nullopt : OptionalText(options))
						 .sql(")");
	/* a script that sets up its queues can be run again */
	plan.judge = [=](const Result &) {
		if (exists)
			return changed(options.empty() ? 0 : 1, fmt::format("Queue {} already exists{}.", in_quotes(*name),
																options.empty() ? "" : ", and now has these options"));
		return changed(1, fmt::format("Created the {} queue {}.", *kind, in_quotes(*name)));
	};
}

void
plan_limit(Plan &plan)
{
	static const ActionInput limits[] = {
		{"max_in_flight", "Jobs at once", "", "A number, or off; 0 holds the key's jobs."},
		{"rate_limit", "Jobs in an interval", "", "A number, or off."},
		{"rate_interval", "The interval", "", "For example: 1 minute."},
	};
	const OptionalText key = plan.parameters["key"].empty()
								 ? plan.ask({"key", "Key", "", "Any key is accepted, so check its spelling."})
								 : plan.optional("key");
	std::string options;

	plan.title = fmt::format("Change the limits of {} in queue {}", key ? "key " + in_quotes(*key) : "a key",
							 in_quotes(plan.queue));
	plan.verb = "Change";
	plan.effect = "The queue's max_in_flight and rate_limit still apply. You can change it back.";
	for (ActionInput limit : limits)
	{
		const std::string option = limit.name + "_per_key";
		const Result now = plan.connection.run(Statement("SELECT (SELECT value FROM ")
												   .append(options_in_force(plan))
												   .sql(" o WHERE key = ")
												   .value(option)
												   .sql("), (SELECT options ->> ")
												   .value(option)
												   .sql("::text FROM queen.list_key_limits(")
												   .value(plan.queue)
												   .named("key", key)
												   .sql(", max_rows => 1))"));

		if (key && plan.is_preview)
			limit.value = now[0][1].optional().value_or("default");
		limit.help += fmt::format(" \"default\" is the queue's: {}.", now[0][0].view());
		if (const OptionalText value = plan.ask(limit))
			add_option(options, option, *value);
	}
	if (!key || options.empty())
		return;
	plan.statement = plan.call("configure_key").sql(", ").value(*key).sql(", ").value(options).sql(")");
	judge_options(plan, options, "Key " + in_quotes(*key));
}

} // namespace queen::cli
