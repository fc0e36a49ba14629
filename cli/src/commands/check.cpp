/*
 * check.cpp: the command "check".
 */
#include "output/problems.h"
#include "output/rows.h"
#include "output/terminal.h"
#include "queries/readiness.h"

namespace queen::cli
{

namespace
{

ExitStatus
run_check(const Arguments &arguments)
{
	const RowFormat format = row_format(arguments);
	const std::string fail_on = fail_on_choice(arguments);
	const Result findings = queries::readiness(*arguments.connect());
	const std::vector<Row> worst = findings.empty() ? std::vector<Row>() : std::vector{findings[0]};

	try
	{
		if (format != RowFormat::table)
			print_rows(format, findings);
		else
		{
			const bool is_ready = exit_status_for(worst, "warning") == ExitStatus::ok;
			std::string text = is_ready ? coloured("Nothing stands in the way of queen.", Colour::green) + "\n" : "";

			for (const Row &finding : findings)
				text += (text.empty() ? "" : "\n") + problem_paragraph(finding);
			write_output(text);
		}
	}
	catch (const OutputClosed &)
	{
		/* the exit status must still tell */
	}
	return exit_status_for(worst, fail_on);
}

const CommandEntry check_entry({
	.name = "check",
	.section = Section::other,
	.operands = "",
	.least_operands = 0,
	.most_operands = 0,
	.summary = "say what would go wrong if queen were installed here",
	.description =
		"Examines a server and one of its databases before the installation, and changes nothing. What is critical "
		"would keep queen from working, a warning is about harm to the server or its subscribers, and notices are the "
		"steps that remain. The exit status is 4 if something is critical or a warning.\n\n"
		"It needs neither the extension nor its files. Any role can run it; a superuser or a member of pg_monitor sees "
		"more. Once queen is in use, \"queen status\" watches it.",
	.options = {fail_on_option, format_option},
	.examples = {{"before the installation", "queen check -d app"},
				 {"in a script that accepts warnings", "queen check -d app --fail-on critical"}},
	.run = run_check,
	.needs_extension = false,
});

} // namespace

} // namespace queen::cli
