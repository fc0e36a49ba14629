/*
 * messages.cpp: chooses the reader for a file, and reads those that are plain bytes. See messages.h.
 */
#include "input/messages.h"

#include <fmt/format.h>

#include <algorithm>
#include <utility>

#include "base/text.h"
#include "input/json_file.h"
#include "input/json_value.h"
#include "input/table_file.h"
#include "input/words.h"
#include "input/workbook/workbook_file.h"

namespace queen::cli
{

namespace
{

/* Bytes that are not UTF-8 are written as \xNN, so that different words stay different. */
std::string
word_of(Reading &reading, std::string_view line, size_t number)
{
	std::string_view word;

	for (; number > 0; number--)
	{
		line = trimmed(line);
		word = line.substr(0, line.find_first_of(white_space));
		line.remove_prefix(word.size());
		if (word.empty())
			break;
	}
	return is_utf8(word) ? std::string(reading.key_of(word)) : for_terminal(word);
}

void
read_lines(Reading &reading)
{
	const std::vector<Field> &fields = reading.options.fields;
	Message message = {0, {}, false, std::vector<std::string>(fields.size())};

	reading.kind = "lines of text";
	for (const Field &field : fields)
		if (ordinal_of(field.name) == 0)
			throw Error(fmt::format("{}: {} is read as lines of text, so this must be the number of a word, from 1",
									field.as_given(), reading.in.bytes.name),
						"If it is a table, say what is between its columns, as in --separator comma.");
	while (const auto line = reading.in.next_line())
	{
		if (trimmed(line->text).empty())
			continue;
		message.line = line->number;
		message.content = line->text.substr(0, line->text.find_last_not_of('\r') + 1);
		for (size_t i = 0; i < fields.size(); i++)
			message.values[i] = word_of(reading, message.content, ordinal_of(fields[i].name));
		reading.take(message);
	}
}

void
take_bytes(Reading &reading, std::string_view bytes)
{
	if (!reading.options.fields.empty())
		throw UsageError("option " + reading.options.fields[0].option + " cannot be used for bytes");
	reading.kind = "bytes";
	reading.take({1, bytes, false});
}

/* Logs have escape sequences, and runs of zero bytes after a crash. Files from DOS end with Ctrl-Z. */
bool
is_binary(std::string_view text)
{
	const size_t controls = std::count_if(text.begin(), text.end(), [](char byte) {
		return (byte > 0 && byte < '\a') || (byte > '\r' && byte < '\x1a');
	});

	return 50 * controls > text.size() || text.find_first_not_of('\0') == std::string_view::npos;
}

/* Not every tag counts: columns can be called <DATE>, and a log's lines can begin with <info>. */
bool
is_markup(const Sample &sample)
{
	const std::string start = in_lower_case(trimmed(sample.lines[0]).substr(0, 20));

	return start.starts_with("<!--") || start.starts_with("<error><") ||
		   (start.starts_with('<') && is_among(start.substr(1, start.find_first_of(" />") - 1),
											   "?xml !doctype html head body meta script table br h1"));
}

/* Such as "404: Not Found" */
bool
is_http_error(const Sample &sample)
{
	std::string words = in_lower_case(sample.lines[0].substr(0, 100));

	std::erase_if(words, [](char byte) { return is_one_of(byte, "0123456789:.- "); });
	return sample.lines.size() <= 3 && !is_among(sample.extension, ".txt .log") &&
		   is_among(words, "accessdenied badgateway badrequest forbidden gatewaytimeout internalservererror notfound "
						   "pagenotfound serviceunavailable toomanyrequests unauthorized");
}

bool
is_named_as_workbook(const Sample &sample)
{
	return is_among(sample.extension, ".xlsx .xlsm .xls .ods");
}

constexpr const char *as_bytes_hint =
	"Say --input bytes to send it as one message, or --input lines for one from each line.";

/* A failed download has the name of the file that was wanted. */
void
check_for_text(const Reading &reading, const Sample &sample)
{
	/* a table may have control characters, even as its separator */
	if (reading.options.separator == 0 && is_binary(sample.text) && !is_utf8(sample.text))
		throw Error(reading.in.bytes.name + " is not text", as_bytes_hint);
	if (!reading.options.header_line && !is_named_as_workbook(sample) && is_http_error(sample))
		throw reading.in.error_at(1, "this looks like a web server's error: " + excerpt(sample.lines[0]),
								  as_bytes_hint);
	if (is_markup(sample))
		throw reading.in.error_at(reading.in.line(sample.text.find('<')),
								  "this is XML or HTML: " + excerpt(trimmed(sample.lines[0])), as_bytes_hint);
}

/* The input has turned out to be no table and no JSON. */
void
check_for_lines(const Reading &reading, const Sample &sample)
{
	const std::string &name = reading.in.bytes.name;

	if (reading.options.header_line)
		throw Error(fmt::format("--header-line {}: {} does not look like a table", *reading.options.header_line, name),
					"If it is one, say what is between its columns, as in --separator comma.");
	if (is_binary(sample.text))
		throw Error(name + " is not text", as_bytes_hint);
	if (is_named_as_workbook(sample))
		throw reading.in.error_at(1, "this is text, not a workbook: " + excerpt(sample.lines[0]),
								  "Say --input csv if it is a table, or --input lines to send each line as bytes.");
}

/* Such as {"error": "unauthorized"} in orders.csv */
void
check_for_misnamed_json(const Reading &reading, const Sample &sample)
{
	const auto begins_object = [](std::string_view line) { return line.starts_with('{'); };

	if (!reading.options.root && (is_named_as_workbook(sample) || is_among(sample.extension, ".csv .tsv")) &&
		begins_object(sample.lines[0]) && std::ranges::count_if(sample.lines, begins_object) == 1)
		throw reading.in.error_at(1, "this is a JSON object, not a table: " + excerpt(sample.lines[0]),
								  "Say --input json to send it.");
}

} // namespace

std::string_view
Reading::key_of(std::string_view text)
{
	text = trimmed(text);

	const std::string_view key = as_key(text);

	if (key.size() != text.size() && !std::exchange(has_shortened_key, true))
		notes.push_back(fmt::format("keys such as {} are read as {}", excerpt(text), excerpt(key)));
	return key;
}

void
read_messages(Reading &reading)
{
	const ReadOptions &options = reading.options;
	Stream &in = reading.in;

	in.longest = largest_message;
	if (options.kind == InputKind::bytes)
	{
		while (in.more())
			;
		return take_bytes(reading, in.window());
	}

	const Sample sample = take_sample(in, options);

	if (sample.is_workbook)
		return read_workbook(reading);
	if (options.kind == InputKind::workbook || options.sheet)
		throw Error(in.bytes.name + " is not a workbook",
					fmt::format("Leave out {} to have its format recognized.", options.sheet ? "--sheet" : "--input"));
	/* even without rows, these formats have some bytes */
	if (in.bytes.size == 0 && (is_named_as_workbook(sample) ||
							   is_among(in.bytes.name.substr(in.bytes.name.rfind('.') + 1), "gz bz2 xz zst zip")))
		throw Error(in.bytes.name + " is truncated: it has 0 bytes",
					"Check that the file was written or copied to its end.");
	reading.kind = "empty";
	if (sample.lines.empty())
		return;
	if (options.kind == InputKind::lines)
		return read_lines(reading);
	if (options.kind == InputKind::ndjson)
		return read_ndjson(reading);
	if (options.kind == InputKind::unknown && sample.lines[0].starts_with(R"({"type":"queue","format":"queen-export")"))
		throw Error(in.bytes.name + " is the export of a queue",
					"\"queen import\" loads it. Say --input ndjson to send each of its lines as a message.");
	if (options.kind == InputKind::json)
		return read_json(reading, sample);
	if (options.kind == InputKind::unknown && looks_like_json(sample))
	{
		check_for_misnamed_json(reading, sample);
		return read_json(reading, sample);
	}
	if (options.root)
		throw Error(fmt::format("--root {} is for JSON, which {} is not", *options.root, in.bytes.name));
	check_for_text(reading, sample);
	if (const std::optional<Layout> layout = find_layout(reading, sample))
		return read_table(reading, *layout, sample.is_encoding_known);
	check_for_lines(reading, sample);
	reading.notes.emplace_back("each line is a message of bytes, because this is neither JSON nor a table");
	read_lines(reading);
}

void
read_message(Reading &reading, const std::string &text)
{
	Message message = {1, text};
	JsonChecker checker(reading); /* which may own the message's content */

	if (reading.options.kind == InputKind::bytes)
		return take_bytes(reading, text);
	reading.kind = "JSON";
	if (std::optional<Error> error = checker.check(message))
	{
		if (error->hint.empty())
			error->hint =
				"A JSON string needs its quotes, as in '\"hello\"'. Say --input bytes to send the text as it is.";
		throw Error(std::move(*error));
	}
	reading.take(message);
}

} // namespace queen::cli
