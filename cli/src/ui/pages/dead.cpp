/*
 * dead.cpp: the page of dead letters, by cause, of all queues or of one; and their download.
 */
#include <algorithm>

#include "actions/action.h"
#include "base/text.h"
#include "output/rows.h"
#include "output/units.h"
#include "queries/dead_letters.h"
#include "queries/job_types.h"
#include "ui/figures.h"

namespace queen::cli::ui
{

namespace
{

using queries::DeadSelection;

constexpr int dead_queues_per_page = 10;
constexpr int causes_per_queue = 5;
constexpr int causes_of_one_queue = 20;
constexpr int most_causes = 1000;
constexpr int letters_per_page = 50;
constexpr size_t longest_error = 1000;

/* Finding a letter's cause takes a few microseconds, and a page must not wait for millions. */
constexpr int most_examined = 100000;

DeadSelection
selection_of(const Request &request, const std::string &queue)
{
	ActionParameters given = {{"any_case", "yes"}};

	for (const auto &[name, value] : request.url.parameters)
		if (!value.empty())
			given.try_emplace(name, value);
	for (const auto &[name, value] : given)
		request.mask.check(name, value);
	return {queue, given};
}

Url
with_selection(Url url, const DeadSelection &selection)
{
	url.parameters.emplace_back("queue", selection.queue);
	url.parameters.insert(url.parameters.end(), selection.filters.begin(), selection.filters.end());
	return url;
}

Url
page_of(const DeadSelection &selection)
{
	return with_selection(Url("/dead"), selection);
}

/* The links to look at a selection, to retry it and to discard it. */
void
add_links(Data &data, Request &request, const DeadSelection &selection)
{
	const OptionalText all = selection.filters.empty() ? OptionalText("yes") : std::nullopt;
	const OptionalText any_case = selection.filters.contains("error") ? OptionalText("yes") : std::nullopt;

	data["url"] = page_of(selection);
	for (const auto &[field, action] : {std::pair("retry", "retry-dead"), std::pair("discard", "discard-dead")})
		data[field] =
			!request.may(action, selection.queue)
				? Data()
				: Data(with_selection(Url("/action", {{"do", action}, {"all", all}, {"any_case", any_case}}), selection)
						   .with("back", request.url.with("after", {}).target()));
}

/* For partials/causes.html. Returns the number of letters that were counted. */
std::int64_t
add_causes(Data &part, Request &request, const DeadSelection &selection, int max_rows, int max_examined)
{
	const Result causes = request.db().run(selection.causes(request.db(), max_rows, max_examined));
	std::int64_t total = 0;
	std::int64_t largest = 1;
	bool is_partial = false;

	for (const Row cause : causes)
	{
		total += cause["count"].integer();
		largest = std::max(largest, cause["count"].integer());
		is_partial |= cause["count"].is_null();
	}
	for (const Row cause : causes)
	{
		if (cause["count"].is_null())
			continue;

		DeadSelection narrower = selection;
		Data &row = part["causes"].add({{"cause", cause["cause"]},
										{"is_hidden", request.mask.hides_cause(cause["cause"].view())},
										{"count", count_of(cause["count"])},
										{"share", share_of(cause["count"].integer(), largest)},
										{"first", time_of(cause["first_dead_at"])},
										{"last", time_of(cause["last_dead_at"])}});

		if (!cause["cause"].is_null())
			narrower.filters["cause"] = cause["cause"].text();
		add_links(row, request, narrower);
		if (cause["cause"].is_null())
			row["url"] = page_of(selection).with("causes", "all");
	}
	part["total"] = human_count(total) + (is_partial ? "+" : "");
	part["tone"] = "dead";
	part["has_causes"] = total > 0;
	part["is_partial"] = is_partial;
	part["count_all"] = max_examined < INT32_MAX ? Data(page_of(selection).with("causes", "all")) : Data();
	return total;
}

void
add_letters(Data &part, Request &request, const DeadSelection &selection)
{
	/* Python names its exception last, so read as much of an error as the server does for its cause */
	const Result letters = request.db().run(
		"SELECT dead_id, message_id, consumer_group, partition, timer_key, attempts, dead_at, resume_after, "
		"$1 AS error, $2 $3",
		request.db().left("error", 65536), queries::brief_content(request.db()),
		selection.page(request.db(), request.text("after"), letters_per_page + 1));

	for (int i = 0; i < letters.size(); i++)
	{
		const Row letter = letters[i];
		const OptionalText id = letter["dead_id"].optional();

		if (!id || i == letters_per_page)
		{
			part["stopped_early"] = !id;
			part["next"] = request.url.with("after", (id ? letters[i - 1] : letter)["resume_after"].text());
			break;
		}
		part["has_letters"] = true;
		part["letters"].add(
			{{"id", id},
			 {"url", Url("/message", {{"queue", selection.queue}, {"id", letter["message_id"].text()}})},
			 {"died", time_of(letter["dead_at"])},
			 {"attempts", counted(letter["attempts"].integer(), "attempt")},
			 {"group", letter["consumer_group"]},
			 {"partition", letter["partition"]},
			 {"timer", letter["timer_key"]},
			 {"error", abridged(letter["error"].view(), longest_error)},
			 {"summary", abridged(error_headline(letter["error"].view()), longest_error)},
			 {"type", letter["type"]},
			 {"arguments", letter["_arguments"]},
			 {"retry", request.action("retry-dead", {{"queue", selection.queue}, {"id", id}})},
			 {"correct", request.action("correct", {{"queue", selection.queue}, {"id", id}})},
			 {"discard", request.action("discard-dead", {{"queue", selection.queue}, {"id", id}})}});
	}
	for (const auto &[field, action] : {std::pair("to_retry", "retry-dead"), std::pair("to_discard", "discard-dead")})
		if (request.may(action, selection.queue, true))
			part["can_select"][field] = true;
	part["first_page"] = request.text("after") ? Data(request.url.with("after", {})) : Data();
}

Response
show_queue(Request &request, const std::string &queue)
{
	const DeadSelection selection = selection_of(request, queue);
	const bool wants_all = request.text("causes") == "all";
	Data data = {{"queue", queue},
				 {"exact_queue", Data::exact(queue)},
				 {"queue_url", Url("/queue", {{"name", queue}})},
				 {"unfiltered", Url("/dead", {{"queue", queue}})},
				 {"is_filtered", !selection.filters.empty()},
				 {"back", Data::exact(request.url.target())},
				 {"ndjson", with_selection(Url("/dead/download"), selection).with("format", "ndjson")},
				 {"csv", with_selection(Url("/dead/download"), selection).with("format", "csv")}};
	const Url here = page_of(selection);
	bool has_letters = true;

	add_links(data, request, selection);
	for (const auto &[name, value] : here.parameters)
		if (name == "error" || name == "search" || name == "type")
			data["typed_" + name] = Data::exact(value);
		else if (name != "queue")
			data["filters"].add({{"name", name},
								 {"value", value},
								 {"exact", Data::exact(value)},
								 {"without", request.url.with(name, {}).with("after", {})}});
	/* without the right, or the queue, there is nothing to show */
	needing_right("reader", [&] { request.db().run("SELECT FROM queen.search_dead($1, max_rows => 1)", queue); });
	request.part(data["grouped"], [&](Data &part) {
		has_letters = add_causes(part, request, selection, wants_all ? most_causes : causes_of_one_queue,
								 wants_all ? INT32_MAX : most_examined) > 0;
	});
	request.part(data["listed"], [&](Data &part) { add_letters(part, request, selection); });
	data["is_empty"] = !has_letters && selection.filters.empty();
	return Response::page("dead_queue", "Dead letters of " + queue, std::move(data));
}

Response
dead_page(Request &request)
{
	if (const OptionalText queue = request.text("queue"))
		return show_queue(request, *queue);

	const int first = static_cast<int>(request.integer("from", 0, 0, INT32_MAX - dead_queues_per_page));
	Result queues;

	needing_right("reader", [&] { queues = queries::queues_with_dead_letters(request.db()); });

	Data data = {{"is_empty", queues.empty()}, {"queue_count", counted(queues.size(), "queue")}};

	for (int i = first; i < std::min(queues.size(), first + dead_queues_per_page); i++)
	{
		const DeadSelection selection(queues[i]["queue"].text(), {});
		Data &card = data["queues"].add({{"queue", selection.queue}, {"kind", queues[i]["kind"]}});

		add_links(card, request, selection);
		request.part(card["grouped"], [&](Data &part) {
			add_causes(part, request, selection, causes_per_queue,
					   most_examined / std::min(queues.size(), dead_queues_per_page));
		});
	}
	if (first > 0)
		data["previous"] = request.url.with("from", std::to_string(std::max(0, first - dead_queues_per_page)));
	if (first + dead_queues_per_page < queues.size())
		data["next"] = request.url.with("from", std::to_string(first + dead_queues_per_page));
	data["has_pages"] = first > 0 || queues.size() > dead_queues_per_page;
	return Response::page("dead", "Dead letters", std::move(data));
}

/* A queue's name may hold slashes, quotes, or characters that reverse the ending as it is shown. */
std::string
file_name_for(std::string queue, const std::string &format)
{
	std::ranges::replace_if(
		queue, [](unsigned char byte) { return byte >= 0x80 || (std::isalnum(byte) == 0 && byte != '-'); }, '_');
	return "dead-" + queue.substr(0, 100) + "." + format;
}

Response
download(Request &request)
{
	const DeadSelection selection = selection_of(request, request.required("queue"));
	const std::string format = request.required("format");
	const bool is_csv = format == "csv";

	if (!is_csv && format != "ndjson")
		throw UsageError("invalid format \"" + format + "\"", "Valid formats are ndjson and csv.");
	/* now an error can still become a page */
	needing_right("reader", [&] { request.db().run("SELECT $1", selection.page(request.db(), {}, 1)); });
	/* a file cannot carry a warning */
	request.db().require_all_nodes("a download");
	return Response::download(file_name_for((request.mask.is_on() ? "masked-" : "") + selection.queue, format),
							  is_csv ? "text/csv; charset=utf-8" : "application/x-ndjson",
							  [&request, selection, is_csv](const Response::Write &write) {
								  RowPrinter printer(is_csv ? RowFormat::csv : RowFormat::ndjson);

								  /* without a byte order mark, Excel does not take it for UTF-8 */
								  if (is_csv)
									  write("\xef\xbb\xbf");
								  selection.read(request.db(), [&](const Result &page, const std::vector<Row> &rows) {
									  request.db().require_all_nodes("a download");
									  if (const std::string text = printer.text(page, rows); !text.empty())
										  write(text);
									  return true;
								  });
							  });
}

const PageEntry dead_entry({"/dead", dead_page, "Dead letters", 40});
const PageEntry download_entry({.path = "/dead/download", .get = download, .under = "/dead"});

} // namespace

} // namespace queen::cli::ui
