/*
 * plan.cpp: what the definitions of the actions share. See plan.h.
 */
#include "actions/plan.h"

#include <fmt/format.h>

#include <algorithm>
#include <cctype>
#include <set>
#include <utility>

#include "base/text.h"
#include "output/units.h"

namespace queen::cli
{

namespace
{

constexpr size_t longest_fact = 2000;

} // namespace

Plan::Plan(Connection &to, std::string name, ActionParameters given,
		   std::optional<std::chrono::milliseconds> time_to_look)
	: connection(to), action(std::move(name)), is_preview(time_to_look.has_value()),
	  patience_(time_to_look.value_or(std::chrono::milliseconds()))
{
	parameters = std::move(given);
	queue = parameters.contains("queue") ? parameters["queue"] : "";
}

OptionalText
Plan::optional(const std::string &name) const
{
	const auto found = parameters.find(name);

	if (found == parameters.end())
		return std::nullopt;
	if (found->second.empty())
		throw UsageError(in_quotes(name) + " must not be empty");
	return found->second;
}

std::string
Plan::required(const std::string &name) const
{
	const OptionalText value = optional(name);

	if (!value)
		throw UsageError(in_quotes(name) + " is missing");
	return *value;
}

std::optional<std::int64_t>
Plan::number(const std::string &name) const
{
	const OptionalText text = optional(name);
	const std::optional<std::int64_t> value = parsed<std::int64_t>(text.value_or(""));

	if (text && (!value || value < 0))
		throw UsageError("invalid value " + in_quotes(*text) + " for " + in_quotes(name),
						 "It must be a whole number that is not negative.");
	return value;
}

bool
Plan::flag(const std::string &name) const
{
	const std::string value = optional(name).value_or("no");

	if (value != "yes" && value != "no")
		throw UsageError("invalid value " + in_quotes(value) + " for " + in_quotes(name), "It must be yes or no.");
	return value == "yes";
}

std::vector<std::string>
Plan::ids() const
{
	return ids_in(required("id"));
}

OptionalText
Plan::ask(ActionInput input)
{
	const std::string &value = parameters.try_emplace(input.name, input.value).first->second;

	input.value = value;
	inputs.push_back(std::move(input));
	return value.find_first_not_of(" \t\r\n") == std::string::npos ? std::nullopt : OptionalText(value);
}

OptionalText
Plan::ask_delay()
{
	const OptionalText typed = ask({"delay", "Delay", "", "For example: 10 minutes. Blank means at once."});

	if (!typed)
		return typed;

	std::string delay(without_blanks(*typed));

	if (lower_case(delay).starts_with("in "))
		delay.erase(0, 3);
	if (is_preview)
		facts.push_back(
			{"Delay", read_duration(delay, "the delay", "It must be a duration, such as 30s or 10 minutes.")});
	return delay;
}

std::string
Plan::read_duration(const std::string &typed, const std::string &label, const char *hint) const
{
	if (const auto read = connection.try_run({"22"}, Statement("SELECT $1::interval", typed)))
		return read->value().text();
	throw UsageError("invalid value " + in_quotes(typed) + " for " + label, hint);
}

Statement
Plan::ask_flag(Sql name, const char *label, const char *help)
{
	ask({std::string(name.text), label, "no", help, false, {"no", "yes"}});
	return flag(std::string(name.text)) ? Statement(", $1 => true", name) : Statement();
}

std::optional<Result>
Plan::look(const Statement &query, Sqlstates expected) const
{
	if (!is_preview)
		return std::nullopt;

	const std::chrono::milliseconds limit = std::exchange(connection.time_limit, patience_);
	const std::shared_ptr<void> restore(nullptr, [&](void *) { connection.time_limit = limit; });

	return connection.try_run(expected, query);
}

std::optional<Result>
Plan::glance(const Statement &query) const
{
	/* 22021: a message that is not UTF-8 */
	return look(query, {"57014", "53", "54", "XX", "22021"});
}

void
Plan::touch_jobs(const Statement &criteria, const Statement &spared)
{
	const auto found =
		glance(Statement("SELECT * FROM (SELECT state, count - CASE state WHEN 'scheduled' THEN $1 ELSE 0 END AS count "
						 "FROM queen.count_jobs($2$3)) c WHERE count > 0",
						 spared, queue, criteria));
	std::int64_t total = 0;
	std::string parts;

	touches = "an unknown number of jobs";
	if (!found)
		return;
	for (const Row state : *found)
	{
		total += state["count"].integer();
		parts += ", " + human_count(state["count"].integer()) + " " + state["state"].text();
	}
	touch(total, "job");
	if (total > 0)
		touches += " (" + parts.substr(2) + ")";
}

void
Plan::warn(const std::string &stake, std::optional<std::int64_t> figure, std::string sentence)
{
	stakes[stake] = figure;
	warnings.push_back(std::move(sentence));
	is_bulk = true;
}

std::optional<std::int64_t>
Plan::with_margin(std::optional<std::int64_t> figure)
{
	constexpr const char *growing =
		"The number has grown, and may go on growing. What arrives until you confirm goes too.";

	if (parameters.contains("keeps_growing"))
	{
		if (std::ranges::count(warnings, growing) == 0)
			warnings.emplace_back(growing);
		return std::nullopt;
	}
	/* the parameter is there only for the second look, which must give the true figure */
	return figure && !parameters.contains("stakes") ? *figure + *figure / 10 : figure;
}

void
Plan::tell(const char *label, const Cell &value)
{
	if (!value.is_null())
		facts.push_back({label, abridged(value.view(), longest_fact)});
}

void
Plan::tell_error(const char *label, const Cell &error)
{
	if (!error.is_null())
		facts.push_back({label, abridged(error_headline(error.view()), longest_fact)});
}

void
Plan::tell_filter(std::string name, const std::string &value)
{
	name[0] = static_cast<char>(std::toupper(name[0]));
	facts.push_back({name, value, name == "Since" || name == "Before"});
}

void
Plan::touch(std::int64_t number, const char *noun)
{
	count = number;
	touches = counted(number, noun);
}

void
Plan::touch_counted(const std::optional<Result> &number, const char *noun)
{
	count.reset();
	touches = fmt::format("an unknown number of {}s", noun);
	if (number)
		touch(number->value().integer(), noun);
}

std::string
Plan::kind() const
{
	const Result found = connection.run("SELECT kind FROM queen.describe_queues($1)", queue);

	return found.empty() ? "" : found.value().text();
}

Statement
Plan::from_jobs(const Statement &criteria) const
{
	return Statement("FROM queen.list_jobs($1$2)", queue, criteria);
}

Statement
Plan::call(Sql function) const
{
	return Statement("SELECT queen.$1($2", function, queue);
}

std::vector<std::string>
ids_in(std::string_view list)
{
	std::vector<std::string> found;
	std::set<std::string> seen;

	for (const std::string &id : words_in(lower_case(list), ", \t\r\n"))
		if (seen.insert(id).second)
			found.push_back(id);
	if (found.empty())
		throw UsageError("\"id\" must not be empty");
	return found;
}

Statement
from_ids(const std::vector<std::string> &ids)
{
	return Statement("FROM unnest($1::uuid[]) message_id", ids);
}

OptionalText
priority_of(const Plan &plan)
{
	const OptionalText typed = plan.optional("priority");

	return typed ? OptionalText(lower_case(without_blanks(*typed))) : typed;
}

std::string
in_quotes(const std::string &name)
{
	return "\"" + name + "\"";
}

std::string
when_text(const OptionalText &delay)
{
	if (!delay)
		return "now";
	return "in " + *delay + (delay->find_first_not_of("0123456789.") == std::string::npos ? " s" : "");
}

Outcome
changed(std::int64_t count, std::string sentence)
{
	return {true, std::move(sentence), count};
}

Outcome
unchanged(const std::string &reason)
{
	return {false, reason + " Nothing was changed."};
}

} // namespace queen::cli
