/*
 * main.cpp: finds the command, runs it, and reports its error.
 */
#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cstdio>
#include <cstring>
#include <map>
#include <span>

#include "base/signals.h"
#include "base/text.h"
#include "cluster/links.h"
#include "command/help.h"

namespace queen::cli
{

namespace
{

/* Otherwise a pipe or a socket would take the number of a closed one. Using them still fails. */
void
occupy_standard_descriptors()
{
	for (const int descriptor : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
		if (fcntl(descriptor, F_GETFD) < 0)
			open("/dev/null", descriptor == STDIN_FILENO ? O_WRONLY : O_RDONLY);
}

const Command &
command_named(const std::string &name)
{
	/* what other tools have a command for */
	static const std::map<std::string_view, const char *> hints = {
		{"retry",
		 "Use \"queen dead QUEUE --retry\" for dead letters, and \"queen run\" for jobs and events that wait."},
		{"stats", "Use \"queen status\", \"queen ls\" or \"queen throughput\"."},
		{"list", "Use \"queen ls\"."},
		{"create", "Use \"queen send --create\", or in SQL: SELECT queen.create_queue('QUEUE', 'work');"},
	};

	for (const Command &command : all_commands())
		if (name == command.name)
			return command;
	throw UsageError("unknown command \"" + name + "\"",
					 hints.contains(name) ? hints.at(name) : "\"queen --help\" lists the commands.");
}

ExitStatus
print(const std::string &text)
{
	std::fputs(text.c_str(), stdout);
	return ExitStatus::ok;
}

/* Every user of the machine can read a command line. A value is a whole word, or follows its option's name. */
void
hide_secrets(const Command &command, const Arguments &arguments, std::span<char *> argv)
{
	std::vector<std::string> secrets;

	if (const OptionalText name = arguments.text("dbname"); name && name->find_first_of("=@") != std::string::npos)
		secrets.push_back(*name);
	for (const Option &option : command.options)
		if (option.is_secret)
			std::ranges::copy(arguments.all(option.name), std::back_inserter(secrets));
	for (char *word : argv)
	{
		const std::string_view text = word;
		size_t hidden = 0;

		for (const std::string &secret : secrets)
			hidden = std::max(hidden, text.ends_with(secret) ? secret.size() : 0);
		std::memset(word + text.size() - hidden, '*', hidden);
	}
}

ExitStatus
run(std::span<char *> argv)
{
	std::vector<std::string> words(argv.begin(), argv.end());
	size_t at = 0;

	if (words.size() == 1 && (words[0] == "--version" || words[0] == "-V"))
		return print("queen " QUEEN_VERSION "\n");
	if (words.size() == 1 && (words[0] == "--help" || words[0] == "-?" || words[0] == "-h" || words[0] == "help"))
		return print(help_overview());
	if (words.size() == 2 && words[0] == "help")
		return print(help_of(command_named(words[1])));
	while (at < words.size() && words[at].starts_with('-'))
		at += takes_next_word(common_options(), words[at]) ? 2 : 1;
	if (at >= words.size())
	{
		std::fputs(help_overview().c_str(), stderr);
		return ExitStatus::usage;
	}

	const Command &command = command_named(words[at]);

	words.erase(words.begin() + static_cast<std::ptrdiff_t>(at));

	const Arguments arguments(command, std::move(words));

	hide_secrets(command, arguments, argv);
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
		occupy_standard_descriptors();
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
	catch (const std::bad_alloc &)
	{
		std::fputs("queen: error: out of memory\n", stderr);
		return ExitStatus::failed;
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
	const int status = static_cast<int>(queen::cli::run_and_report(argc, argv));

	/* OpenSSL's exit handler would free what that thread uses for TLS or a password */
	if (queen::cli::Links::has_abandoned_thread())
	{
		std::fflush(nullptr);
		std::_Exit(status);
	}
	return status;
}
