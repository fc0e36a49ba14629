/*
 * manual.cpp: the command "manual", which makes the manual page of the commands' descriptions.
 */
#include <fmt/format.h>

#include <cstdio>

#include "command/command.h"

namespace queen::cli
{

namespace
{

/* Lines of text for roff, which takes a dot or quote at the start of a line for a request, and beautifies some characters. */
std::string
roff(std::string_view text, const char *between_lines = "\n")
{
	std::string out = "\\&";

	for (const char c : text)
	{
		switch (c)
		{
			case '\n':
				if (!out.ends_with("\n\\&"))
					(out += between_lines) += "\\&";
				break;
			case '\\':
				out += "\\e";
				break;
			case '-':
				out += "\\-";
				break;
			case '\'':
				out += "\\(aq";
				break;
			case '`':
				out += "\\(ga";
				break;
			default:
				out += c;
		}
	}
	return out;
}

std::string
list_of(const std::vector<Option> &options)
{
	std::string out;

	for (const Option &option : options)
		if (option.help != nullptr)
			out += fmt::format(".TP\n\\fB{}\\-\\-{}\\fR{}\n{}\n",
							   option.letter != 0 ? fmt::format("\\-{}, ", option.letter) : "", roff(option.name),
							   option.value != nullptr ? "=\\fI" + roff(option.value) + "\\fR" : "", roff(option.help));
	return out;
}

std::string
section_of(const Command &command)
{
	std::string out = fmt::format(".SS queen {} [OPTION]... {}\n{}\n{}", command.name, roff(command.operands),
								  roff(command.description, "\n.PP\n"), list_of(command.options));

	for (const Example &example : command.examples)
		out += fmt::format(".PP\n.EX\n# {}\n{}\n.EE\n", roff(example.what), roff(example.command));
	return out;
}

ExitStatus
run_manual(const Arguments &)
{
	std::string summaries;
	std::string sections;

	for (const Command &command : all_commands())
	{
		summaries += fmt::format(".TP\n.B {}\n{}\n", command.name, roff(command.summary));
		sections += section_of(command);
	}

	const std::string page = fmt::format(R"(.TH QUEEN 1 "" "queen {}"
.nh
.ad l
.SH NAME
queen \- look at, steer and work on the queues of a PostgreSQL database
.SH SYNOPSIS
.B queen
.I COMMAND
[\fIOPTION\fR]... [\fIARGUMENT\fR]...
.SH DESCRIPTION
.B queen
is the client of the PostgreSQL extension of the same name.
It calls the extension's SQL functions with the rights of the role that it connects as.
It prints tables on a terminal, and one JSON object per line elsewhere.
{}.SH OPTIONS
All commands have these options.
{}.SH COMMANDS
{}.SH EXIT STATUS
.TP
.B 0
Success.
.TP
.B 1
The command failed.
.TP
.B 2
The command line is wrong.
.TP
.B 3
There is no connection to the server, or it was lost.
.TP
.B 4
.B queen status
has found something that needs attention.
.TP
.B 5
.B queen signal
came too late.
.TP
.B 130
The command was interrupted.
.SH ENVIRONMENT
Like
.BR psql (1),
.B queen
reads PGHOST, PGPORT, PGDATABASE, PGUSER, PGSERVICE and the other variables of libpq, and its password and service files.
.SH SEE ALSO
.BR psql (1)
)",
										 QUEEN_VERSION, summaries, list_of(common_options()), sections);

	std::fputs(page.c_str(), stdout);
	return ExitStatus::ok;
}

const CommandEntry manual_entry({
	.name = "manual",
	.section = Section::other,
	.operands = "",
	.least_operands = 0,
	.most_operands = 0,
	.summary = "print the source of the manual page",
	.description = "Prints the manual page in the format of man. Where queen is installed, \"man queen\" shows it.",
	.examples = {{"Read it without installing", "queen manual | man -l -"}},
	.run = run_manual,
});

} // namespace

} // namespace queen::cli
