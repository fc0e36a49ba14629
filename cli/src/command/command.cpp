/*
 * command.cpp: the list of commands, and parsing their arguments. See command.h.
 */
#include "command/command.h"

#include <fmt/format.h>
#include <fmt/ranges.h>
#include <getopt.h>
#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <cmath>
#include <cstdio>

#include "base/signals.h"
#include "base/text.h"

namespace queen::cli
{

namespace
{

/* What getopt_long returns for the first option; lower numbers are letters. */
constexpr int first_option = 256;

std::vector<Command> &
registry()
{
	static std::vector<Command> commands;

	return commands;
}

UsageError
bad_value(const char *option, const std::string &value, const std::string &hint)
{
	return UsageError("invalid value \"" + value + "\" for option --" + option, hint);
}

std::string
ask_password()
{
	const char *typed = getpass("Password: ");

	check_for_stop();
	return typed != nullptr ? typed : "";
}

std::unique_ptr<Connection>
connect_and_warn(const ConnectionOptions &options)
{
	auto connection = std::make_unique<Connection>(options);

	if (const std::optional<Error> &warning = connection->only_a_node())
		std::fprintf(stderr, "queen: warning: %s. %s\n", warning->what(), warning->hint.c_str());
	return connection;
}

} // namespace

CommandEntry::CommandEntry(Command command)
{
	const auto rank = [](const Command &of) { return std::pair(of.section, std::string_view(of.name)); };
	const auto later = std::find_if(registry().begin(), registry().end(),
									[&](const Command &other) { return rank(other) > rank(command); });

	registry().insert(later, std::move(command));
}

const std::vector<Command> &
all_commands()
{
	return registry();
}

const std::vector<Option> &
common_options()
{
	static const std::vector<Option> options = {
		{"dbname", 'd', "DATABASE", "database name, connection string or URI"},
		{"host", 'h', "HOST", "server host or socket directory"},
		{"port", 'p', "PORT", "server port"},
		{"username", 'U', "ROLE", "role to connect as"},
		{"no-password", 'w', nullptr, "never ask for a password"},
		{"password", 'W', nullptr, "ask for a password before connecting"},
		{"local", 0, nullptr, "on a proxy: only this server, not its cluster"},
		{"help", 0, nullptr, "show this help"},
	};

	return options;
}

bool
takes_next_word(const std::vector<Option> &options, const std::string &word)
{
	return std::any_of(options.begin(), options.end(), [&](const Option &option) {
		return option.value != nullptr &&
			   (word == std::string("--") + option.name || word == std::string{'-', option.letter});
	});
}

Arguments::Arguments(const Command &command, std::vector<std::string> words)
	: spans_cluster_(command.section == Section::look || command.section == Section::steer),
	  needs_extension_(command.needs_extension)
{
	const std::string see_help = std::string("Try \"queen ") + command.name + " --help\".";
	std::vector<Option> options = command.options;
	std::vector<option> long_options;
	std::string letters = "-:";
	std::vector<char *> argv = {const_cast<char *>(command.name)};

	options.insert(options.end(), common_options().begin(), common_options().end());
	for (const Option &known : options)
	{
		given_[known.name];
		long_options.push_back({known.name, known.value != nullptr ? required_argument : no_argument, nullptr,
								first_option + static_cast<int>(long_options.size())});
		if (known.letter != 0)
			(letters += known.letter) += known.value != nullptr ? ":" : "";
	}
	long_options.push_back({});
	for (std::string &word : words)
		argv.push_back(word.data());

	const int argc = static_cast<int>(argv.size());

	optind = 0;
	for (int found; (found = getopt_long(argc, argv.data(), letters.c_str(), long_options.data(), nullptr)) != -1;)
	{
		if (found == 1)
		{
			operands.emplace_back(optarg);
			continue;
		}
		if (found == '?' || found == ':')
		{
			const std::string word =
				optopt > 0 && optopt < first_option ? std::string{'-', static_cast<char>(optopt)} : argv[optind - 1];

			throw UsageError(found == ':' ? "option " + word + " needs a value" : "invalid option " + word, see_help);
		}

		const Option &known =
			found >= first_option
				? options[found - first_option]
				: *std::find_if(options.begin(), options.end(), [&](const Option &one) { return one.letter == found; });

		/* if the last one won, a repeated filter would select other messages than its user thinks */
		if (known.value != nullptr && !known.repeats && has(known.name))
			throw UsageError(std::string("option --") + known.name + " is given more than once");
		given_[known.name].emplace_back(known.value != nullptr ? optarg : "");
	}

	std::vector<std::string> &rest = command.takes_program ? program : operands;

	rest.insert(rest.end(), argv.begin() + optind, argv.end());
	if (has("help"))
		return;
	if (operands.size() < command.least_operands)
		throw UsageError(std::string("too few arguments: queen ") + command.name + " " + command.operands, see_help);
	if (operands.size() > command.most_operands)
		throw UsageError("too many arguments (the first is \"" + operands[command.most_operands] + "\")", see_help);
}

std::vector<std::string>
Arguments::all(const char *option) const
{
	return given_.at(option);
}

bool
Arguments::offers(const char *option) const
{
	return given_.contains(option);
}

bool
Arguments::has(const char *option) const
{
	return !given_.at(option).empty();
}

OptionalText
Arguments::text(const char *option) const
{
	return has(option) ? OptionalText(given_.at(option).back()) : std::nullopt;
}

std::int64_t
Arguments::integer(const char *option, std::int64_t otherwise, std::int64_t least, std::int64_t most) const
{
	const std::string value = text(option).value_or("");
	const std::optional<std::int64_t> number = parsed<std::int64_t>(value);

	if (has(option) && (!number || number < least || number > most))
		throw bad_value(option, value, fmt::format("It must be a whole number from {} to {}.", least, most));
	return number.value_or(otherwise);
}

std::chrono::milliseconds
Arguments::duration(const char *option, std::chrono::milliseconds otherwise) const
{
	static const std::map<std::string_view, double> units = {
		{"ms", 1},		 {"", 1e3},	   {"s", 1e3},		{"sec", 1e3},	  {"second", 1e3}, {"seconds", 1e3},
		{"m", 6e4},		 {"min", 6e4}, {"minute", 6e4}, {"minutes", 6e4}, {"h", 36e5},	   {"hour", 36e5},
		{"hours", 36e5}, {"d", 864e5}, {"day", 864e5},	{"days", 864e5}};
	constexpr double most = 3650 * 864e5;
	const std::string value = text(option).value_or("");
	double number = 0;
	const auto [end, error] = std::from_chars(value.data(), value.data() + value.size(), number);
	const auto unit = units.find(end + (*end == ' '));

	if (!has(option))
		return otherwise;
	if (error != std::errc() || unit == units.end() || !(number >= 0 && number * unit->second <= most))
		throw bad_value(option, value, "It must be a duration of up to 3650 days, such as 500ms, 30s, 5min, 2h or 1d.");
	return std::chrono::milliseconds(std::llround(number * unit->second));
}

std::string
Arguments::choice(const char *option, std::initializer_list<const char *> valid) const
{
	std::string value = text(option).value_or(*valid.begin());

	if (std::ranges::count(valid, value) == 0)
		throw bad_value(option, value, fmt::format("Valid values are {}.", fmt::join(valid, ", ")));
	return value;
}

void
Arguments::at_most_one_of(std::initializer_list<const char *> options) const
{
	const char *first = nullptr;

	for (const char *option : options)
	{
		if (has(option) && first != nullptr)
			throw UsageError(std::string("options --") + first + " and --" + option + " cannot be used together");
		if (has(option))
			first = option;
	}
}

OptionalText
Arguments::operand(size_t index) const
{
	return index < operands.size() ? OptionalText(operands[index]) : std::nullopt;
}

ConnectionOptions
Arguments::connection_options() const
{
	ConnectionOptions options{text("dbname"), text("host"), text("port"), text("username"), password_};

	options.is_local = has("local");
	options.spans_cluster = spans_cluster_;
	options.needs_extension = needs_extension_;
	return options;
}

std::unique_ptr<Connection>
Arguments::connect() const
{
	if (has("password") && !password_)
		password_ = ask_password();
	try
	{
		return connect_and_warn(connection_options());
	}
	catch (const PasswordNeeded &)
	{
		/* without a terminal, getpass would read standard input, which may hold messages */
		if (has("no-password") || password_ || isatty(STDERR_FILENO) == 0)
			throw;
	}
	password_ = ask_password();
	return connect_and_warn(connection_options());
}

} // namespace queen::cli
