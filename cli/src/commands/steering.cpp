/*
 * steering.cpp: what the commands that change something share. See steering.h.
 */
#include "commands/steering.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>

#include "base/signals.h"
#include "base/text.h"
#include "input/stream.h"
#include "looking/listing.h"
#include "output/terminal.h"
#include "queries/dead_letters.h"
#include "transfer/local_rows.h"

namespace queen::cli
{

namespace
{

constexpr std::chrono::seconds time_to_count(10);
constexpr size_t batch_bytes = 1 << 20;

/* In columns, and safe for a terminal. */
std::vector<std::string>
sample_lines(const std::vector<SampleJob> &sample)
{
	constexpr size_t widest = 60;
	std::vector<std::string> lines(sample.size());

	for (const auto field : {&SampleJob::type, &SampleJob::arguments, &SampleJob::state})
	{
		size_t width = 0;

		for (size_t i = 0; i < lines.size(); i++)
			width = std::max(width, display_width(lines[i] += cut_to_width(for_terminal(sample[i].*field), widest)));
		for (std::string &line : lines)
			line.append(width > 0 ? width + 2 - display_width(line) : 0, ' ');
	}
	for (size_t i = 0; i < lines.size(); i++)
		lines[i] += queries::short_id(sample[i].id);
	return lines;
}

/* Each line begins with the prefix, whatever the texts contain. */
std::string
described(const Preview &preview, const std::string &prefix)
{
	std::string text;
	const auto add = [&](const std::string &line) { text += prefix + for_terminal(line) + "\n"; };

	add(preview.title + (preview.touches.empty() ? "" : ": " + preview.touches));
	for (const ActionFact &fact : preview.facts)
		add("  " + fact.label + ": " + fact.value);
	if (!preview.types.empty())
		add("  Types: " + preview.types);
	if (!preview.sample.empty())
		add(preview.count == std::ssize(preview.sample) ? "  All of them:" : "  For example:");
	for (const std::string &line : sample_lines(preview.sample))
		add("    " + line);
	for (const std::string &warning : preview.warnings)
		add(warning);
	if (const std::string &sentence = preview.obstacle.empty() ? preview.effect : preview.obstacle; !sentence.empty())
		add(sentence);
	return text;
}

std::string
states_of(const Arguments &arguments)
{
	queries::MessageSelection selection;

	for (const std::string &states : arguments.all("state"))
		selection.add_states(states);
	return fmt::format("{}", fmt::join(selection.states, ", "));
}

/* The server's hints name its arguments. */
void
name_flag(std::string &hint)
{
	static constexpr std::pair<std::string_view, const char *> flags[] = {
		{"out_of_order => true", "--out-of-order"},
		{"allow_gap => true", "--allow-gap"},
		{R"(options => '{"missing_ok": true}')", "--missing-ok"}};

	for (const auto &[argument, flag] : flags)
		if (const size_t at = hint.rfind(argument); at != std::string::npos)
			hint.replace(at, argument.size(), flag);
}

} // namespace

Steering::Steering(const Arguments &arguments) : format(row_format(arguments)), arguments_(arguments)
{
	if (const OptionalText queue = arguments.operand(0))
		parameters["queue"] = *queue;
}

void
Steering::take_as(const char *option, const char *parameter)
{
	const std::string_view name = option;

	if (!arguments_.has(option))
		return;
	if (name == "all" || name == "force" || name == "keep" || name == "out-of-order" || name == "allow-gap" ||
		name == "missing-ok")
		parameters[parameter] = "yes";
	else if (name == "state")
		parameters[parameter] = states_of(arguments_);
	else
		parameters[parameter] = *filled_option(arguments_, option);
}

void
Steering::take(std::initializer_list<const char *> options)
{
	for (const char *option : options)
		take_as(option, option);
}

void
Steering::take_search()
{
	if (const OptionalText text = search_text(arguments_, arguments_.text("search")))
		parameters["search"] = *text;
}

void
Steering::refuse(std::initializer_list<const char *> options, const char *what) const
{
	for (const char *option : options)
		if (arguments_.has(option))
			throw UsageError(std::string("option --") + option + " cannot be used " + what);
}

/*
 * A line is an id, or a row in JSON, which the server takes apart. A message of a log has a dead letter for each group
 * in which it failed, and only the dead_id tells them apart.
 */
std::string
Steering::read_ids(bool of_dead_letters)
{
	const Sql id = of_dead_letters ? Sql("coalesce(j ->> 'dead_id', j ->> 'message_id')") : Sql("j ->> 'message_id'");
	Stream in("-");
	std::vector<std::string> rows;
	size_t bytes = 0;
	std::string ids;
	const auto flush = [&] {
		for (const Row row : connection().run("SELECT $1 FROM unnest($2::json[]) j", id, rows))
		{
			if (row[0].is_null())
				throw UsageError("a row on standard input has no message_id");
			ids += row[0].text() + ",";
		}
		rows.clear();
		bytes = 0;
	};

	while (const auto line = in.next_line())
	{
		if (line->text.starts_with('{'))
			bytes += rows.emplace_back(line->text).size();
		else if (line->text.find_first_not_of("0123456789abcdefABCDEF- \t") != std::string_view::npos)
			throw in.error_at(line->number, "neither an id nor a row in JSON",
							  "Pipe the output of queen ls or queen dead --list, or one id on each line.");
		else if (!line->text.empty())
			(ids += line->text) += ',';
		if (bytes > batch_bytes)
			flush();
	}
	flush();
	has_piped_ids_ = true;
	return ids;
}

void
Steering::take_ids(bool of_dead_letters)
{
	for (size_t i = 1; i < arguments_.operands.size(); i++)
	{
		const std::string &id = arguments_.operands[i];

		if (id.empty())
			throw UsageError("an id must not be empty");
		if (id == "-")
		{
			parameters["id"] += read_ids(of_dead_letters);
			continue;
		}
		for (const std::string &one : ids_in(id))
			if (queries::is_uuid(one) || (of_dead_letters && queries::is_dead_id(one)))
				parameters["id"] += one + ",";
			/* for a dead letter, eight digits could also be a dead_id */
			else if (queries::is_short_id(one) && !of_dead_letters)
				parameters["id"] += queries::whole_job_id(connection(), parameters["queue"], one) + ",";
			else
				throw UsageError("invalid id \"" + one + "\"",
								 "Give the whole message_id, which is a UUID. \"queen search\" finds it by content.");
	}
}

Connection &
Steering::connection()
{
	if (!connection_)
		connection_ = arguments_.connect();
	return *connection_;
}

bool
Steering::has_person() const
{
	return isatty(STDERR_FILENO) != 0 && (has_piped_ids_ || isatty(STDIN_FILENO) != 0);
}

void
Steering::get_consent(const Preview &preview) const
{
	const std::unique_ptr<FILE, int (*)(FILE *)> terminal(has_person() ? std::fopen("/dev/tty", "re") : nullptr,
														  std::fclose);
	char answer[16] = "";

	if (!terminal)
	{
		UsageError error("this needs a confirmation, and there is no terminal to ask on",
						 "Add --yes to do it, or --dry-run to see its SQL.");

		error.detail = described(preview, "");
		error.detail.pop_back();
		throw UsageError(error);
	}
	std::fprintf(stderr, "%s%s? [y/N] ", described(preview, "").c_str(), preview.verb.c_str());

	const std::string word = std::fgets(answer, sizeof(answer), terminal.get()) != nullptr ? answer : "";

	check_for_stop();
	if (word != "y\n" && word != "Y\n" && word != "yes\n")
		throw Error("nothing was changed");
}

/* Without the server, so that an interrupt or a lost connection cannot hide a change that is committed. */
void
Steering::print_row(const std::string &action, std::optional<std::int64_t> count, const char *column,
					const std::string &text) const
{
	Result row;

	add_local_row(row, {{"action", LocalType::text, action},
						{"queue", LocalType::text, parameters.at("queue")},
						{"count", LocalType::bigint, count ? OptionalText(std::to_string(*count)) : std::nullopt},
						{column, LocalType::text, text.empty() ? std::nullopt : OptionalText(text)}});
	print_rows(format, row);
}

ExitStatus
Steering::report(const std::string &action, const Outcome &outcome) const
{
	try
	{
		if (format != RowFormat::table && (outcome.succeeded || outcome.count > 0))
			print_row(action, outcome.count, "outcome", outcome.sentence);
	}
	catch (const OutputClosed &)
	{
		/* the exit status must still tell */
	}
	if (!outcome.succeeded)
		throw Error(outcome.sentence, {}, outcome.status);
	if (format == RowFormat::table)
		write_output(for_terminal(outcome.sentence) + "\n");
	return ExitStatus::ok;
}

ExitStatus
Steering::perform(const std::string &action, bool may_be_idle)
{
	if (parameters.contains("id") && parameters["id"].empty())
	{
		const std::string sentence = "There are no ids on standard input.";

		if (!arguments_.has("dry-run"))
			return report(action, {true, sentence});
		if (format != RowFormat::table)
			print_row(action, 0, "sql", "");
		note(sentence);
		return ExitStatus::ok;
	}

	const bool may_ask = arguments_.offers("yes") && !arguments_.has("yes") && !arguments_.has("dry-run");
	Preview preview = preview_action(connection(), action, parameters, time_to_count, may_ask && has_person());

	if (arguments_.has("dry-run"))
	{
		const std::string sql = preview.statement.shown();

		if (format == RowFormat::table)
			write_output(described(preview, "-- ") + (sql.empty() ? "" : sql + ";\n"));
		else
			print_row(action, preview.count, "sql", sql);
		if (format != RowFormat::table && !preview.obstacle.empty())
			note(preview.obstacle);
		else if (format != RowFormat::table && preview.is_bulk)
			std::fputs(described(preview, "").c_str(), stderr);
		return ExitStatus::ok;
	}
	if (!preview.obstacle.empty())
		return report(action, minding_nodes(connection(), {may_be_idle, preview.obstacle + " Nothing was changed."}));
	/* nobody has seen the ids that come through a pipe; a script that names its ids only hears of the warnings */
	if (may_ask &&
		(preview.needs_consent || (preview.destroys && has_piped_ids_) || (!preview.warnings.empty() && has_person())))
		get_consent(preview);
	else
	{
		preview.parameters.erase("stakes");
		if (preview.is_bulk || parameters.contains("merge"))
			std::fputs(described(preview, "").c_str(), stderr);
	}

	try
	{
		Outcome outcome = run_action(connection(), action, preview.parameters, time_to_count);

		outcome.succeeded |= may_be_idle && !outcome.is_partial;
		return report(action, outcome);
	}
	catch (MoreAtStake &error)
	{
		error.hint = "Repeat the command. On a queue that keeps growing, add --yes.";
		throw;
	}
	catch (Error &error)
	{
		name_flag(error.hint);
		throw;
	}
}

} // namespace queen::cli
