/*
 * transfer.cpp: exports and imports, in pieces of bounded size. See transfer.h.
 */
#include "transfer/transfer.h"

#include <algorithm>
#include <utility>

#include "base/signals.h"
#include "base/text.h"
#include "input/words.h"
#include "output/terminal.h"
#include "output/units.h"

namespace queen::cli
{

namespace
{

constexpr size_t export_piece = size_t{256} << 10;
constexpr size_t import_piece = size_t{4} << 20;

/* Like pg_dump. The other end of a pipe may keep either side waiting. */
void
lift_timeouts(Connection &connection)
{
	connection.run("SELECT pg_catalog.set_config(name, '0', true) FROM pg_catalog.pg_settings WHERE name IN "
				   "('statement_timeout', 'idle_in_transaction_session_timeout', 'transaction_timeout')");
}

/* "2 jobs, 1 timer", from JSON that has the counts of an export. */
std::string
in_words(std::string_view counts)
{
	constexpr std::pair<const char *, const char *> nouns[] = {
		{"message", "message"}, {"partition", "partition"},		  {"group", "group"},
		{"job", "job"},			{"finished_job", "finished job"}, {"timer", "timer"},
		{"cron", "cron rule"},	{"key_limit", "key limit"},		  {"dead_letter", "dead letter"}};
	std::string words;

	for (const auto &[type, noun] : nouns)
	{
		const std::string key = std::string("\"") + type + "\":";

		if (const size_t at = counts.find(key); at != std::string_view::npos)
			words +=
				(words.empty() ? "" : ", ") + counted(std::stoll(std::string(counts.substr(at + key.size()))), noun);
	}
	return words.empty() ? "no messages" : words;
}

/* The server would refuse the whole piece, and could not tell the line. */
void
check_text(const Stream &in, const Line &line)
{
	if (!is_text(line.text))
		throw in.error_at(line.number, "not text in UTF-8", "The file is damaged, or no export.");
}

std::string
exported_name(Connection &connection, const Line &first)
{
	const auto name =
		connection.try_run({"22"}, Statement("SELECT $1::pg_catalog.json ->> 'queue'", std::string(first.text)));

	if (name && !name->value().view().empty())
		return name->value().text();
	throw Error("line " + std::to_string(first.number) + ": not the first line of an export",
				"To load messages that are no export, use \"queen send\".");
}

/* Say in the server's error which file it is about, and call the options as the command does. */
void
amend(const Stream &in, const Error &error)
{
	constexpr std::pair<std::string_view, const char *> flags[] = {{"the option append", "--append"},
																   {"the option new_ids", "--new-ids"},
																   {"another name", "another name (--queue)"},
																   {"Pass all lines in one transaction.", ""}};
	if (!std::string_view(error.what()).starts_with("line "))
		return;

	Error amended(in.bytes.name + ", " + error.what(), error.hint, error.status);

	amended.detail = error.detail;
	amended.sqlstate = error.sqlstate;
	for (const auto &[words, flag] : flags)
		if (const size_t at = amended.hint.find(words); at != std::string::npos)
			amended.hint.replace(at, words.size(), flag);
	throw Error(std::move(amended));
}

/* Sends pieces, and reads the next while the server loads one. */
class Loader
{
  public:
	Loader(Connection &connection, std::string queue, const ImportOptions &options)
		: connection_(connection), queue_(std::move(queue)), options_(options)
	{
	}

	void
	add(const Line &line)
	{
		if (piece_.size() >= import_piece)
			send();
		piece_.append(line.text).push_back('\n');
		if (line.text.find_first_not_of(" \t\r") != std::string_view::npos)
			last_text_ = line.number;
		last_ = line.number;
	}

	/* Returns the counts. */
	std::string
	finish()
	{
		send();
		await();
		if (!counts_)
			throw Error("line " + std::to_string(last_) + ": the export ends without its last line",
						"It is truncated. Nothing was imported.");
		return *counts_;
	}

  private:
	void
	send()
	{
		await();
		if (counts_ && last_text_ > sent_to_)
			throw Error("line " + std::to_string(last_text_) + ": the export has already ended",
						"Import one export at a time.");
		if (!counts_)
		{
			Statement call("SELECT queen.import_queue(");

			call.sql("$1, ", queue_).binary(std::move(piece_)).sql("::pg_catalog.text");
			call.sql(options_.append ? Sql(", true") : Sql(", false"));
			connection_.send(call.sql(options_.new_ids ? Sql(", true)") : Sql(", false)")));
			is_sent_ = true;
			sent_from_ = std::exchange(sent_to_, last_) + 1;
		}
		piece_.clear();
	}

	void
	await()
	{
		try
		{
			if (std::exchange(is_sent_, false))
				counts_ = connection_.receive().value().optional();
		}
		catch (Error &error)
		{
			/* a character that the database's encoding lacks is refused before any line is read */
			if (error.sqlstate == "22P05" && error.detail.empty())
				error.detail = "It is in lines " + std::to_string(sent_from_) + " to " + std::to_string(sent_to_) + ".";
			throw;
		}
	}

	Connection &connection_;
	std::string queue_;
	const ImportOptions &options_;
	std::string piece_;
	bool is_sent_ = false;
	OptionalText counts_;

	/* numbers of lines */
	std::int64_t last_ = 0;
	std::int64_t last_text_ = 0;
	std::int64_t sent_from_ = 0;
	std::int64_t sent_to_ = 0;
};

std::string
load(Connection &connection, Stream &in, const ImportOptions &options)
{
	/* before the transaction, which would hold a pooler's connection while the export waits for one */
	while (in.window().size() < 64 && in.more())
		;
	/* some editors add a byte order mark, and PowerShell redirects output as UTF-16 */
	in.decode("");

	std::optional<Line> line = in.next_line();

	if (!line)
		throw Error(in.bytes.name + " is empty", "Nothing was imported.");
	check_text(in, *line);

	const std::string queue = options.queue ? *options.queue : exported_name(connection, *line);
	Transaction transaction(connection);
	Loader loader(connection, queue, options);
	Progress progress;

	lift_timeouts(connection);
	for (; line; line = in.next_line())
	{
		check_text(in, *line);
		loader.add(*line);
		if (line->number % 256 == 0 && progress.is_due())
			progress.show(
				"imported " + counted(line->number, "line") +
				(in.bytes.size > 0 ? ", " + std::to_string(in.bytes.position * 100 / in.bytes.size) + "%" : ""));
	}

	const std::string counts = loader.finish();

	transaction.commit();
	return in_words(counts) + " into queue \"" + queue + "\"";
}

} // namespace

std::string
export_queue(Connection &connection, const std::string &queue, const std::function<void(std::string_view)> &write)
{
	Transaction transaction(connection, "BEGIN ISOLATION LEVEL READ COMMITTED READ ONLY");
	Progress progress;
	std::string piece;
	size_t last_line = 0;
	std::int64_t size = 0;

	lift_timeouts(connection);
	connection.send(Statement("SELECT queen.export_queue($1)", queue), Format::binary);
	connection.receive([&](const Result &row) {
		if (piece.size() >= export_piece)
		{
			write(piece);
			size += static_cast<std::int64_t>(piece.size());
			piece.clear();
			check_for_stop();
			if (progress.is_due())
				progress.show("exported " + human_size(size));
		}
		last_line = piece.size();
		piece.append(row.value().view()).push_back('\n');
	});
	transaction.commit();
	/* only now, so that nothing that has failed ends with a last line */
	write(piece);
	return in_words(std::string_view(piece).substr(last_line));
}

std::string
import_queue(Connection &connection, Stream &in, const ImportOptions &options)
{
	try
	{
		return load(connection, in, options);
	}
	catch (const Error &error)
	{
		amend(in, error);
		throw;
	}
	catch (const std::bad_alloc &)
	{
		throw in.out_of_memory();
	}
}

} // namespace queen::cli
