/*
 * main.cpp: finds the command, runs it, and reports its error.
 */
#include <algorithm>
#include <cstdio>
#include <cstring>

#include "base/signals.h"
#include "base/text.h"
#include "command/help.h"

namespace queen::cli
{

namespace
{

/* Is it a common option whose value is the next word? */
bool
needs_next_word(const std::string &word)
{
	return std::any_of(common_options().begin(), common_options().end(), [&](const Option &option) {
		return option.value != nullptr &&
			   (word == std::string("--") + option.name || word == std::string{'-', option.letter});
	});
}

const Command &
command_named(const std::string &name)
{
	for (const Command &command : all_commands())
		if (name == command.name)
			return command;
	throw UsageError("unknown command \"" + name + "\"", "\"queen --help\" lists the commands.");
}

ExitStatus
print(const std::string &text)
{
	std::fputs(text.c_str(), stdout);
	return ExitStatus::ok;
}

ExitStatus
run(std::vector<std::string> words)
{
	size_t at = 0;

	if (words.size() == 1 && (words[0] == "--version" || words[0] == "-V"))
		return print("queen " QUEEN_VERSION "\n");
	if (words.size() == 1 && (words[0] == "--help" || words[0] == "-?" || words[0] == "-h" || words[0] == "help"))
		return print(help_overview());
	if (words.size() == 2 && words[0] == "help")
		return print(help_of(command_named(words[1])));
	while (at < words.size() && words[at].starts_with('-'))
		at += needs_next_word(words[at]) ? 2 : 1;
	if (at >= words.size())
	{
		std::fputs(help_overview().c_str(), stderr);
		return ExitStatus::usage;
	}

	const Command &command = command_named(words[at]);

	words.erase(words.begin() + static_cast<std::ptrdiff_t>(at));

	const Arguments arguments(command, std::move(words));

	return arguments.has("help") ? print(help_of(command)) : command.run(arguments);
}

void
report(const char *label, const std::string &text)
{
	if (!text.empty())
		std::fprintf(stderr, "queen: %s: %s\n", label, for_terminal(text, true).c_str());
}

ExitStatus
run_and_report(int argc, char **argv)
{
	try
	{
		catch_stop_signals();

		const ExitStatus status = run({argv + 1, argv + argc});

		/* a reader such as head has seen enough */
		if ((std::fflush(stdout) != 0 || std::ferror(stdout) != 0) && errno != EPIPE)
			throw Error(std::string("could not write to standard output: ") + std::strerror(errno));
		return status;
	}
	catch (const Error &error)
	{
		report("error", error.what());
		report("detail", error.detail);
		report("hint", error.hint);
		return error.status;
	}
	catch (const std::exception &error)
	{
		report("error", error.what());
		return ExitStatus::failed;
	}
}

} // namespace

} // namespace queen::cli

int
main(int argc, char **argv)
{
	return static_cast<int>(queen::cli::run_and_report(argc, argv));
}
