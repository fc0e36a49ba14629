/*
 * help.cpp: what --help prints. See help.h.
 */
#include "command/help.h"

#include "base/text.h"

namespace queen::cli
{

namespace
{

constexpr size_t line_width = 80;
constexpr size_t option_width = 28;
constexpr size_t command_width = 14;

/* A paragraph that begins with head, and whose text is indented. */
std::string
wrapped(std::string head, const std::string &text, size_t indent)
{
	std::string out;
	std::string line = std::move(head);

	for (const std::string &word : words_in(text))
	{
		const bool is_first = out.empty() && !line.empty() && line.back() != ' ';

		if (is_first ? line.size() + 2 > indent : line.size() + word.size() > line_width)
		{
			(out += line.erase(line.find_last_not_of(' ') + 1)) += '\n';
			line.clear();
		}
		line.resize(std::max(line.size(), indent), ' ');
		(line += word) += ' ';
	}
	return out + line.erase(line.find_last_not_of(' ') + 1) + '\n';
}

std::string
list_of(const char *title, const std::vector<Option> &options)
{
	std::string out = options.empty() ? "" : std::string("\n") + title + ":\n";

	for (const Option &option : options)
		if (option.help != nullptr)
			out += wrapped((option.letter != 0 ? std::string("  -") + option.letter + ", --" : "      --") +
							   option.name + (option.value != nullptr ? std::string("=") + option.value : ""),
						   option.help, option_width);
	return out;
}

} // namespace

std::string
help_overview()
{
	static constexpr const char *titles[] = {"Inspect", "Manage", "Move messages", "Serve", "Other"};
	std::string out = "queen inspects, manages and works on the queues of a PostgreSQL database.\n\n"
					  "Usage:\n  queen COMMAND [OPTION]... [ARGUMENT]...\n";
	std::optional<Section> section;

	for (const Command &command : all_commands())
	{
		if (section != command.section)
			out += std::string("\n") + titles[static_cast<int>(command.section)] + ":\n";
		section = command.section;
		out += wrapped(std::string("  ") + command.name, command.summary, command_width);
	}
	return out + list_of("Options of all commands", common_options()) +
		   "\nLike psql, queen also reads PGHOST, PGDATABASE and the other variables of libpq.\n"
		   "\"queen COMMAND --help\" describes a command, with examples.\n";
}

std::string
help_of(const Command &command)
{
	std::string out = std::string("Usage:\n  queen ") + command.name + " [OPTION]... " + command.operands + "\n";

	for (const std::string &paragraph : words_in(command.description, "\n"))
		out += "\n" + wrapped("", paragraph, 0);
	out += list_of("Options", command.options) + list_of("Connection options", common_options());
	out += command.examples.empty() ? "" : "\nExamples:\n";
	for (const Example &example : command.examples)
		out += std::string("  # ") + example.what + "\n  " + example.command + "\n";
	return out;
}

} // namespace queen::cli
