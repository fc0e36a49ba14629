/*
 * problems.cpp: reporting problems. See problems.h.
 */
#include "output/problems.h"

#include <algorithm>

#include "base/text.h"
#include "output/terminal.h"

namespace queen::cli
{

namespace
{

/* The worst is 0. What a later version may add counts least. */
int
rank_of(std::string_view severity)
{
	return severity == "critical" ? 0 : severity == "warning" ? 1 : 2;
}

} // namespace

std::string
fail_on_choice(const Arguments &arguments)
{
	return arguments.choice("fail-on", {"warning", "critical", "notice", "never"});
}

ExitStatus
exit_status_for(const std::vector<Row> &problems, const std::string &fail_on)
{
	const bool fails =
		!problems.empty() && fail_on != "never" && rank_of(problems[0]["severity"].view()) <= rank_of(fail_on);

	return fails ? ExitStatus::needs_attention : ExitStatus::ok;
}

std::string
problem_paragraph(const Row &problem, const std::string &remark, const std::vector<std::string> &commands)
{
	constexpr Colour colours[] = {Colour::red, Colour::yellow, Colour::blue};
	const std::string indent(10, ' ');
	std::string severity = for_terminal(problem["severity"].view());
	std::string steps;
	const auto line = [&](const char *column, Colour colour) {
		std::string text = problem[column].text();

		/* as libpq continues its messages about a node */
		for (size_t at = 0; (at = text.find("\n\t", at)) != std::string::npos;)
			text.replace(at, 2, ". ");
		return problem[column].is_null() ? "" : indent + coloured(for_terminal(text), colour) + "\n";
	};

	for (const std::string &command : commands)
		steps += indent + (steps.empty() ? "See: " : "     ") + for_terminal(command) + "\n";
	severity.resize(std::max(indent.size(), severity.size() + 1), ' ');
	return coloured(severity, colours[rank_of(problem["severity"].view())]) +
		   coloured(for_terminal(problem["message"].view()), Colour::bold) + remark + "\n" +
		   line("detail", Colour::none) + line("hint", Colour::faint) + steps;
}

} // namespace queen::cli
