/*
 * messages.h: the messages in a file as people have it: JSON, a table, a workbook or text. docs/reference/files.md has the rules.
 */
#ifndef QUEEN_CLI_INPUT_MESSAGES_H
#define QUEEN_CLI_INPUT_MESSAGES_H

#include <set>
#include <vector>

#include "input/stream.h"

namespace queen::cli
{

/* The server takes no larger message. */
inline constexpr size_t largest_message = size_t{256} << 20;

/* A quote that is never closed must not pull the rest of the file into memory. */
inline constexpr size_t longest_row = size_t{64} << 20;

/* How long a reader in a hurry waits for a pipe to bring more. */
inline constexpr std::chrono::milliseconds hurried_patience(250);

inline constexpr std::pair<const char *, char> usual_separators[] = {
	{"comma", ','}, {"semicolon", ';'}, {"tab", '\t'}, {"pipe", '|'}};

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

/* The order matters: after json come those whose arrays are not opened. */
enum class InputKind
{
	unknown,
	json,
	ndjson,
	value, /* all the input is one JSON value */
	csv,
	copy,
	workbook,
	lines,
	bytes,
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
	std::set<std::string> accepted; /* the kinds of damage that --accept names */
	std::vector<Field> fields;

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
	std::set<std::string> noted;

	/* Adds a note, the first time only. */
	void note(const std::string &text, std::int64_t line);

	/* The value of a field for a cell or a word. */
	std::string_view key_of(std::string_view text, std::int64_t line);
};

/* Throws if the input is ambiguous, or so broken that the next message cannot be found. */
void read_messages(Reading &reading);

/* Are these the columns in which queen itself lists messages? */
bool is_listing(const std::vector<std::string> &names);

/* The rest is for the readers among which read_messages chooses. */

/* The beginning of the input. It points into the stream's window, so it is valid until the stream is read again. */
struct Sample
{
	std::string_view text;				 /* whole lines in UTF-8, if the input has lines and is that */
	std::vector<std::string_view> lines; /* those that are not blank, without white space at their ends */
	std::string extension;				 /* of the file's name, in lower case and without that of a packer */
};

/* Sets the stream's encoding and line end. Throws for formats that cannot be read, such as Parquet. */
Sample take_sample(Stream &in, const ReadOptions &options);

bool looks_like_json(const Sample &sample);
void read_json(Reading &reading, const Sample &sample);

/* Throws if the input may as well be lines of text. */
bool looks_like_csv(const Reading &reading, const Sample &sample);
void read_csv(Reading &reading, const Sample &sample);

/* Nothing must have been read from the stream. */
void read_workbook(Reading &reading);

/* The text of workbook.py; see assets.mk. */
extern const char workbook_script[];

} // namespace queen::cli

#endif
