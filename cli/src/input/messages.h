/*
 * messages.h: the messages in a file as people have it: JSON, a table, a workbook or text. docs/reference/files.md has the rules.
 */
#ifndef QUEEN_CLI_INPUT_MESSAGES_H
#define QUEEN_CLI_INPUT_MESSAGES_H

#include <vector>

#include "input/stream.h"

namespace queen::cli
{

/* The server takes no larger message. */
inline constexpr size_t largest_message = size_t{256} << 20;

/* A quote that is never closed must not pull the rest of the file into memory. */
inline constexpr size_t longest_row = size_t{64} << 20;

/* The route, the dedup key and the type. */
inline constexpr size_t most_fields = 3;

/* A value that is to be taken from each message. */
struct Field
{
	std::string option; /* that asks for it, for messages */
	std::string name;	/* a path of names, the name or number of a column, or the number of a word */

	std::string
	as_given() const
	{
		return option + " " + name;
	}
};

enum class InputKind
{
	unknown,
	json,
	ndjson,
	csv,
	copy,
	workbook,
	lines,
	bytes,
};

/* What looks like damage, but is to be sent. */
struct Accepted
{
	bool short_rows = false;
	bool long_rows = false;
	bool multiline_cells = false;
	bool cell_errors = false;
	bool hidden_rows = false;
	bool totals = false;
	bool rounded_numbers = false;
};

/* What the user has said. The rest is found out. */
struct ReadOptions
{
	InputKind kind = InputKind::unknown;
	std::string encoding;
	char separator = 0;
	bool has_quotes = true;
	std::optional<std::int64_t> header_line;
	std::optional<std::string> root;
	std::optional<std::string> sheet;
	Accepted accepted;
	std::vector<Field> fields;
	bool allows_omitted_cells = false; /* in a row that has its line break, and so is not cut off */

	/* Decide from what a slow pipe has brought so far, rather than wait for more. */
	bool is_in_a_hurry = false;
};

struct Message
{
	std::int64_t line = 0; /* where it begins */
	std::string_view content;
	bool is_json = true;
	std::vector<std::string> values; /* of the fields; empty where the message has none */
};

struct Reading
{
	Stream &in;
	const ReadOptions &options;
	std::function<void(const Message &)> take;

	/* Gets what is wrong with one message. If it returns, the reading goes on with the next. */
	std::function<void(const Error &)> refuse;

	/* These are filled in on the way. */
	std::string kind;				/* in words */
	std::vector<std::string> names; /* that a field can have */
	std::vector<std::string> notes; /* what the user should know */
	bool has_shortened_key = false;

	/* The value of a field for a cell or a word. */
	std::string_view key_of(std::string_view text);
};

/* Throws if the input is ambiguous, or so broken that the next message cannot be found. */
void read_messages(Reading &reading);

/* The only message is this text: a JSON value, unless the options ask for bytes. */
void read_message(Reading &reading, const std::string &text);

} // namespace queen::cli

#endif
