/*
 * option_actions.cpp: creating a queue, and setting its options and the limits of its keys.
 */
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <cmath>
#include <cstring>

#include "actions/plan.h"
#include "base/text.h"
#include "input/words.h"
#include "output/values.h"
#include "queries/typed_time.h"

namespace queen::cli
{

namespace
{

/* By option. A value is "default", or as the server takes it but for JSON's quotes. */
using Changes = std::map<std::string, std::string>;

struct KnownOption
{
	std::string_view name;
	std::string_view type;
	const char *meaning;
};

constexpr KnownOption known_options[] = {
#define OPTION(name, kinds, type, initial, least, most, storage, meaning) {#name, #type, meaning},
#include "../../../src/queue/queue_options.inc"
#undef OPTION
};

enum class Amount
{
	none,
	number,
	duration,
};

struct OptionType
{
	std::string_view name;
	Amount amount;
	const char *words;
	const char *help;
};

constexpr OptionType option_types[] = {
	{"duration", Amount::duration, "", "It takes a duration, such as 30s or 10 minutes."},
	{"age", Amount::duration, "off", "It takes a duration, such as 12h or 7 days, or off."},
	{"backoff", Amount::duration, "exponential", "It takes a duration, such as 30s, or exponential."},
	{"integer", Amount::number, "", "It takes a whole number."},
	{"limit", Amount::number, "off", "It takes a whole number, or off."},
	{"deliveries", Amount::number, "unlimited", "It takes a whole number, or unlimited."},
	{"codec", Amount::none, nullptr, "It takes none, zstd, or zstd:1 to zstd:19."},
	{"boolean", Amount::none, "true false", "It takes true or false."},
	{"on_duplicate", Amount::none, "drop error", "It takes drop or error."},
	{"dedup_end", Amount::none, "delivered done window", "It takes delivered, done or window."},
	{"expiry_end", Amount::none, "delete dead", "It takes delete or dead."},
	{"rate_unit", Amount::none, "deliveries jobs", "It takes deliveries or jobs."},
};

static_assert(std::ranges::all_of(known_options, [](const KnownOption &option) {
	return std::ranges::count(option_types, option.type, &OptionType::name) == 1;
}));

/* Null for a name that the server will refuse. */
const OptionType *
type_of(std::string_view name)
{
	const KnownOption *option = std::ranges::find(known_options, name, &KnownOption::name);

	return option == std::end(known_options) ? nullptr
											 : std::ranges::find(option_types, option->type, &OptionType::name);
}

std::string
help_for(std::string_view name)
{
	std::string meaning = std::ranges::find(known_options, name, &KnownOption::name)->meaning;

	meaning[0] = static_cast<char>(std::toupper(meaning[0]));
	return meaning + ". " + type_of(name)->help;
}

/* The options after whose time the queue deletes something that it has. */
bool
is_keeping(std::string_view name)
{
	return name.ends_with("retention") || name == "group_expiry" || name == "keep_finished";
}

bool
is_whole_number(std::string_view text)
{
	return !text.empty() && text.find_first_not_of("0123456789") == std::string::npos;
}

/* "10,000" and "10 000" are numbers, whereas "1,5" stays as it is, and is refused. */
std::string
without_separators(std::string text)
{
	for (size_t group = 3; text.size() > group + 1 && std::strchr(", _", text[text.size() - group - 1]); group += 3)
		text.erase(text.size() - group - 1, 1);
	return text;
}

std::string
read_value(const std::string &name, std::string_view typed)
{
	const OptionType *type = type_of(name);
	const std::string given(without_blanks(typed));
	/* a duration of ISO 8601 needs its capitals */
	std::string value = given.starts_with('P') ? given : lower_case(given);

	if (type == nullptr || type->words == nullptr || value == "default" || is_among(value, type->words))
		return value;
	if (type->name == "boolean" && is_among(value, "yes on no off"))
		return is_among(value, "yes on") ? "true" : "false";
	if (type->amount == Amount::number && is_whole_number(value = without_separators(value)))
		return value.substr(std::min(value.find_first_not_of('0'), value.size() - 1));
	if (type->amount != Amount::duration)
		throw UsageError("invalid value " + in_quotes(given) + " for " + name, type->help);
	queries::refuse_capital_m(given);
	/* the server would read "retention=7" as seconds, and delete nearly everything */
	if ((is_keeping(name) || name == "message_ttl") && value != "0" &&
		value.find_first_not_of("0123456789. ") == std::string::npos)
		throw UsageError("invalid value " + in_quotes(given) + " for " + name, "Add a unit, as in 12h or 7d.");
	return value;
}

std::string
json_of(const Changes &changes)
{
	std::string json;

	for (const auto &[name, value] : changes)
	{
		append_json_string(json += json.empty() ? "{" : ", ", name);
		json += ": ";
		if (value == "default")
			json += "null";
		else if ((is_whole_number(value) && (value == "0" || value[0] != '0')) || is_among(value, "true false"))
			json += value;
		else
			append_json_string(json, value);
	}
	return json + "}";
}

/* The parameter "options" has a line NAME=VALUE for each. */
Changes
listed_options(const Plan &plan)
{
	Changes changes;

	for (const std::string &line : words_in(plan.optional("options").value_or(""), "\n"))
	{
		const size_t equals = line.find('=');

		if (equals == std::string::npos || equals == 0 || equals + 1 == line.size())
			throw UsageError("invalid option " + in_quotes(line),
							 "Write NAME=VALUE, or NAME=default to restore an option.");

		const std::string name = lower_case(without_blanks(line.substr(0, equals)));

		changes[name] = read_value(name, line.substr(equals + 1));
	}
	return changes;
}

struct PresentOption
{
	std::string value;
	std::string fallback; /* what "default" restores */
	bool is_chosen;		  /* by an admin or the application */
};

using PresentOptions = std::map<std::string, PresentOption>;

PresentOptions
present_options(const Plan &plan)
{
	PresentOptions options;

	for (const Row row : plan.connection.run(
			 "SELECT name, value #>> '{}', coalesce(application_value, library_value, server_value) #>> '{}', "
			 "source IN ('admin', 'application') FROM queen.list_options($1)",
			 plan.queue))
		options[row[0].text()] = {row[1].text(), row[2].text(), row[3].boolean()};
	return options;
}

/* A value of read_value as the server will print it. */
std::string
understood(const Plan &plan, const std::string &name, const std::string &value, const std::string &fallback)
{
	const OptionType *type = type_of(name);

	if (value == "default")
		return fallback;
	if (type == nullptr || type->amount != Amount::duration || is_among(value, type->words))
		return value;
	return plan.read_duration(value, name, type->help);
}

bool
is_shortened(const std::string &name, const std::string &old, const std::string &value)
{
	const auto seconds = [&](const std::string &age) {
		return age != "off" ? seconds_of(age) : name == "keep_finished" ? -1 : HUGE_VAL;
	};

	return seconds(value) < seconds(old);
}

/* Shows the old and the new values, and what the queue will delete because of them. */
void
compare_options(Plan &plan, const Changes &changes)
{
	if (!plan.is_preview)
		return;

	const PresentOptions present = present_options(plan);
	Changes after;
	std::vector<std::string> shortened;

	for (const auto &[name, option] : present)
	{
		after[name] = changes.contains(name) ? understood(plan, name, changes.at(name), option.fallback) : option.value;
		if (!changes.contains(name))
			continue;
		plan.facts.push_back({"Present " + name, option.value});
		plan.facts.push_back({"New " + name, after[name]});
		if (is_keeping(name) && is_shortened(name, option.value, after[name]))
			shortened.push_back(name);
	}
	for (const std::string &name : shortened)
		look_at_shortening(plan, name, after);
	if (after["on_expiry"] == "delete" && after["message_ttl"] != "off" &&
		(present.at("on_expiry").value != "delete" ||
		 is_shortened("message_ttl", present.at("message_ttl").value, after["message_ttl"])))
		plan.warn("expiry", 1,
				  fmt::format("From now on, a new job that is not done within {} is deleted without a dead letter.",
							  after["message_ttl"]));
	if (shortened == std::vector<std::string>{"group_expiry"})
		plan.effect = "A group that is idle for that long no longer keeps messages. They will be deleted after "
					  "completed_retention, and that cannot be undone.";
	else if (!shortened.empty())
		plan.effect = fmt::format("What is older than the new {} will be deleted, and that cannot be undone. "
								  "The rest follows when it reaches that age.",
								  fmt::join(shortened, " or "));
	else if (plan.warnings.empty())
		plan.effect = "It applies at once, and you can change it back.";
}

/* The server refuses a first wait above a chosen longest one, and a page sets one option at a time. */
void
keep_backoff_in_order(const Plan &plan, const PresentOptions &present, Changes &changes)
{
	const auto [name, value] = *changes.begin();
	const bool is_base = name == "retry_delay_base";
	const char *other = is_base ? "retry_delay_max" : "retry_delay_base";

	if (!name.starts_with("retry_delay_") || !present.contains(name) || !present.at(other).is_chosen)
		return;

	const std::string wait = understood(plan, name, value, present.at(name).fallback);

	if (const double excess = seconds_of(wait) - seconds_of(present.at(other).value); is_base ? excess > 0 : excess < 0)
		changes[other] = wait;
}

/* Asks for one option and its value. */
Changes
ask_change(Plan &plan)
{
	const PresentOptions present = present_options(plan);
	OptionalText option = plan.optional("option");
	ActionInput value = {"value", "Value"};

	if (option)
		plan.title = fmt::format("Change {} of queue {}", *option, in_quotes(plan.queue));
	else
	{
		ActionInput name = {"option", "Option"};

		for (const auto &entry : present)
			name.choices.push_back(entry.first);
		option = plan.ask(name);
	}
	if (option && present.contains(*option) && type_of(*option) != nullptr)
	{
		value.value = plan.is_preview ? present.at(*option).value : "";
		value.help = fmt::format("{} \"default\" restores {}.", help_for(*option), present.at(*option).fallback);
	}

	const OptionalText text = plan.ask(value);

	if (!option || !text)
		return {};

	Changes changes = {{*option, read_value(*option, *text)}};

	keep_backoff_in_order(plan, present, changes);
	return changes;
}

/* The statement returns options as JSON; the outcome names the values in force of those that were set. */
void
judge_options(Plan &plan, const std::string &options, const std::string &owner)
{
	plan.judge = [&connection = plan.connection, options, owner](const Result &result) {
		const Result values =
			connection.run("SELECT string_agg(key || ' = ' || value, ', ' ORDER BY key) FROM jsonb_each_text($1) "
						   "WHERE $2::jsonb ? key",
						   result.value().text(), options);

		return changed(1, fmt::format("{} now has {}.", owner, values.value().view()));
	};
}

} // namespace

void
plan_configure(Plan &plan)
{
	Changes changes = listed_options(plan);

	plan.title = "Change the options of queue " + in_quotes(plan.queue);
	plan.verb = "Change";
	plan.asks_first = true;
	if (changes.empty())
		changes = ask_change(plan);
	if (changes.empty())
		return;
	compare_options(plan, changes);
	plan.statement = plan.call("configure").sql(", $1)", json_of(changes));
	judge_options(plan, json_of(changes), "Queue " + in_quotes(plan.queue));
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
	const Changes options = listed_options(plan);

	plan.title = "Create a queue";
	plan.verb = "Create";
	if (!name || !kind)
		return;

	const bool exists = plan.kind() == *kind;

	if (exists && !options.empty())
		compare_options(plan, options);
	plan.statement =
		plan.call("create_queue")
			.sql(", $1, options => $2)", *kind, options.empty() ? std::nullopt : OptionalText(json_of(options)));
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
	Changes changes;

	plan.title = fmt::format("Change the limits of {} in queue {}", key ? "key " + in_quotes(*key) : "a key",
							 in_quotes(plan.queue));
	plan.verb = "Change";
	plan.asks_first = true;
	plan.effect = "The queue's max_in_flight and rate_limit still apply. You can change it back.";
	for (ActionInput limit : limits)
	{
		const std::string option = limit.name + "_per_key";
		const Result now = plan.connection.run(
			"SELECT (SELECT options ->> $1::text FROM queen.describe_queues($2)), "
			"(SELECT options ->> $1::text FROM queen.list_key_limits($2, key => $3, max_rows => 1))",
			option, plan.queue, key);

		if (key && plan.is_preview)
			limit.value = now[0][1].optional().value_or("default");
		limit.help += fmt::format(" \"default\" is the queue's: {}.", now[0][0].view());
		if (const OptionalText value = plan.ask(limit))
		{
			changes[option] = read_value(option, *value);
			plan.facts.push_back({limit.label, understood(plan, option, changes[option], now[0][0].text())});
		}
	}
	if (!key || changes.empty())
		return;
	plan.statement = plan.call("configure_key").sql(", $1, $2)", *key, json_of(changes));
	judge_options(plan, json_of(changes), "Key " + in_quotes(*key));
}

} // namespace queen::cli
