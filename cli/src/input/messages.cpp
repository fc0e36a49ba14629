/*
 * messages.cpp: chooses the reader for a file, and reads lines and bytes itself. See messages.h.
 */
#include "input/messages.h"

#include <fmt/format.h>

#include <algorithm>

#include "base/text.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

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
		message.line = line->number;
		message.content = line->text.substr(0, line->text.find_last_not_of('\r') + 1);
		for (size_t i = 0; i < fields.size(); i++)
		{
			std::string_view rest = message.content;
			std::string_view word;

			for (size_t left = ordinal_of(fields[i].name); left > 0 && !rest.empty(); left--)
			{
				rest = without_blanks(rest.substr(word.size()));
				word = rest.substr(0, rest.find_first_of(white_space));
			}
			/* bytes that are not UTF-8 are written as \xNN, so that different words stay different */
			message.values[i] = is_utf8(word) ? std::string(reading.key_of(word, message.line)) : for_terminal(word);
		}
		if (!is_blank(message.content))
			reading.take(message);
	}
}

/* A failed download has the name of the file that was wanted. */
void
check_for_text(const Reading &reading, const Sample &sample)
{
	constexpr const char *hint =
		"Say --input bytes to send it as one message, or --input lines for one from each line.";
	const std::string_view first = without_blanks(sample.lines[0]);
	const std::string start = lower_case(first.substr(0, 100));
	/* logs have escape sequences, and runs of zero bytes after a crash */
	const size_t controls = std::ranges::count_if(
		sample.text, [](char byte) { return (byte > 0 && byte < '\a') || (byte > '\r' && byte < '\x1a'); });
	std::string words = start;

	std::erase_if(words, [](char byte) { return is_one_of(byte, "0123456789:.- "); });
	if ((50 * controls > sample.text.size() && !is_utf8(sample.text)) || first.find('\0') != first.npos)
		throw Error(reading.in.bytes.name + " is not text in UTF-8",
					std::string("If it is in UTF-16, say --encoding utf-16le or utf-16be. ") + hint);
	if (!reading.options.header_line && sample.lines.size() <= 3 && !is_among(sample.extension, ".txt .log") &&
		is_among(words, "accessdenied badgateway badrequest forbidden gatewaytimeout internalservererror notfound "
						"pagenotfound serviceunavailable toomanyrequests unauthorized"))
		throw reading.in.error_at(1, "this looks like a web server's error: " + excerpt(first), hint);
	/* not every tag counts: columns can be called <DATE>, and a log's lines can begin with <info> */
	if (is_among(start.substr(0, start.find_first_of(" />")),
				 "<!-- <?xml <!doctype <html <head <body <meta <script <table <br <h1") ||
		start.starts_with("<error><"))
		throw reading.in.error_at(reading.in.line(sample.text.find('<')), "this is XML or HTML: " + excerpt(first),
								  hint);
	if (is_among(sample.extension, ".csv .tsv") && reading.options.kind == InputKind::unknown &&
		first.starts_with('{') && looks_like_json(sample))
		throw reading.in.error_at(1, "this is JSON, not a table: " + excerpt(first), "Say --input json to send it.");
	if (first.starts_with(R"({"type":"queue","format":"queen-export")"))
		throw Error(reading.in.bytes.name + " is the export of a queue",
					"\"queen import\" loads it. Say --input ndjson to send each of its lines as a message.");
}

} // namespace

void
Reading::note(const std::string &text, std::int64_t line)
{
	if (noted.insert(text).second)
		notes.push_back(fmt::format("line {}: {}", line, text));
}

std::string_view
Reading::key_of(std::string_view text, std::int64_t line)
{
	text = without_blanks(text);

	const std::string_view whole = without_empty_fraction(text);
	const std::string_view amount = whole.substr(whole.starts_with('-') ? 1 : 0);

	/* 7.000 may be seven thousand */
	if (whole == text || amount.empty() || amount.find_first_not_of(digits) != amount.npos || !text.ends_with('0') ||
		(amount.size() <= 3 && text.ends_with(".000")))
		return text;
	note("keys such as 7.0 are read as 7", line);
	return whole;
}

bool
is_listing(const std::vector<std::string> &names)
{
	const auto has = [&](const char *name) { return std::ranges::find(names, name) != names.end(); };

	return has("message_id") && has("message") &&
		   (has("dead_id") || (has("payload") && (has("enqueued_at") || has("timer_key"))));
}

void
read_messages(Reading &reading)
{
	const ReadOptions &options = reading.options;
	const bool is_unknown = options.kind == InputKind::unknown;
	Stream &in = reading.in;

	in.longest = largest_message;
	if (options.kind == InputKind::bytes)
	{
		if (!options.fields.empty())
			throw UsageError("option " + options.fields[0].option + " cannot be used for bytes");
		while (in.more())
			;
		reading.kind = "bytes";
		return reading.take({1, in.window(), false});
	}
	if (options.kind == InputKind::value)
		return read_json(reading, {});
	if (in.bytes.starts_with("PK\x03\x04"))
		return read_workbook(reading);

	const Sample sample = take_sample(in, options);

	if (options.kind == InputKind::workbook || options.sheet ||
		(is_unknown && is_among(sample.extension, ".xlsx .xlsm .ods")))
		throw Error(in.bytes.name +
						" is not a workbook: " + (sample.lines.empty() ? "it is empty" : excerpt(sample.lines[0])),
					"Check that it was written or copied to its end, or name its format with --input.");
	/* even without rows, these formats have some bytes */
	if (in.bytes.size == 0 && is_among(in.bytes.name.substr(in.bytes.name.rfind('.') + 1), "gz bz2 xz zst zip xls"))
		throw Error(in.bytes.name + " is truncated: it has 0 bytes",
					"Check that the file was written or copied to its end.");
	reading.kind = "empty";
	if (sample.lines.empty())
		return;
	if (options.kind == InputKind::json || options.kind == InputKind::ndjson || options.root)
		return read_json(reading, sample);
	if (options.kind == InputKind::lines)
		return read_lines(reading);
	check_for_text(reading, sample);
	if (is_unknown && looks_like_json(sample))
		return read_json(reading, sample);
	if (looks_like_csv(reading, sample))
		return read_csv(reading, sample);
	reading.notes.emplace_back("each line is a message of bytes, because this is neither JSON nor a table");
	read_lines(reading);
}

} // namespace queen::cli
