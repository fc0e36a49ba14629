/*
 * command.h: the description of a command, from which its parser, help, manual page and completion are made.
 */
#ifndef QUEEN_CLI_COMMAND_COMMAND_H
#define QUEEN_CLI_COMMAND_COMMAND_H

#include <chrono>
#include <limits>
#include <map>

#include "db/connection.h"

namespace queen::cli
{

struct Option
{
	const char *name;
	char letter;	   /* 0: none */
	const char *value; /* what the help calls it; null for a flag */
	const char *help;  /* null: help, manual page and completion leave the option out */
	bool repeats = false;
	bool is_secret = false; /* ps must not show its value */
};

struct Example
{
	const char *what;
	const char *command;
};

/* The parts of the overview, in its order. */
enum class Section
{
	look,
	steer,
	move,
	serve,
	other,
};

class Arguments;

inline constexpr size_t any_number = std::numeric_limits<size_t>::max();

struct Command
{
	const char *name;
	Section section;
	const char *operands; /* as the synopsis shows them: "QUEUE [FILE]" */
	size_t least_operands;
	size_t most_operands;
	const char *summary;	 /* one line, in lower case */
	const char *description; /* paragraphs, which the help wraps */
	std::vector<Option> options;
	std::vector<Example> examples;
	ExitStatus (*run)(const Arguments &);
	bool takes_program = false; /* what follows "--" is a program, and no operands */
	bool needs_extension = true;
};

/* Each command's file has one of these as a constant. */
struct CommandEntry
{
	explicit CommandEntry(Command command);
};

/* By section and name. */
const std::vector<Command> &all_commands();

/* Every command has these too. They may also precede its name. */
const std::vector<Option> &common_options();

/* Is the word one of these options, and its value the next word? */
bool takes_next_word(const std::vector<Option> &options, const std::string &word);

/* A parsed command line. Options are asked for by their long names; a bad value throws UsageError. */
class Arguments
{
  public:
	/* words: all but the names of the program and the command. The number of operands is not checked with --help. */
	Arguments(const Command &command, std::vector<std::string> words);

	/* Does the command have such an option? The others take only those. */
	bool offers(const char *option) const;

	bool has(const char *option) const;
	OptionalText text(const char *option) const;
	std::vector<std::string> all(const char *option) const;
	std::int64_t integer(const char *option, std::int64_t otherwise, std::int64_t least, std::int64_t most) const;

	/* A number with a unit, such as 500ms, 30s, "5 min", 2h or 1d; without one, seconds. */
	std::chrono::milliseconds duration(const char *option, std::chrono::milliseconds otherwise) const;

	/* One of these words; the first unless it is given. */
	std::string choice(const char *option, std::initializer_list<const char *> valid) const;

	/* Throws if more than one of them is given. */
	void at_most_one_of(std::initializer_list<const char *> options) const;

	OptionalText operand(size_t index) const;

	/* Includes the password that connect has asked for, and spans_cluster for the commands that look or steer. */
	ConnectionOptions connection_options() const;

	/* Asks for a password on the terminal, as psql does. */
	std::unique_ptr<Connection> connect() const;

	std::vector<std::string> operands;
	std::vector<std::string> program;

  private:
	std::map<std::string, std::vector<std::string>> given_; /* has every option of the command */
	mutable OptionalText password_;
	bool spans_cluster_;
	bool needs_extension_;
};

} // namespace queen::cli

#endif
