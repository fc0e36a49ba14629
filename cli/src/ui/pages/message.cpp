/*
 * message.cpp: the page of one job, or of one message of a log.
 */
#include <fmt/format.h>

#include <algorithm>

#include "base/text.h"
#include "output/units.h"
#include "output/values.h"
#include "queries/search.h"
#include "queries/messages.h"
#include "queries/waits.h"
#include "ui/figures.h"
#include "ui/flow_card.h"

namespace queen::cli::ui
{

namespace
{

using namespace queries;

/* The rest can be downloaded. */
constexpr size_t most_text = 100'000;
constexpr size_t most_dumped = 2048;

bool
is_text(std::string_view bytes)
{
	while (!bytes.empty())
		if (const char32_t character = take_character(bytes);
			character == invalid_character || (character < ' ' && std::isspace(static_cast<int>(character)) == 0))
			return false;
	return true;
}

/* As hexdump -C prints it. */
std::string
dump_of(std::string_view bytes)
{
	std::string out;

	for (size_t at = 0; at < bytes.size(); at += 16)
	{
		std::string digits;
		std::string letters;

		for (const char byte : bytes.substr(at, 16))
		{
			digits += fmt::format("{:02x} ", static_cast<unsigned char>(byte));
			letters += byte >= ' ' && byte <= '~' ? byte : '.';
		}
		out += fmt::format("{:04x}  {:48} {}\n", at, digits, letters);
	}
	return out;
}

std::string
content_of(const Row &row)
{
	return row["message"].is_null() ? row["payload"].bytes() : row["message"].text();
}

Data
json_of(const Cell &cell)
{
	return cell.view() == "{}" ? "" : indented_json(cell.view().substr(0, most_text));
}

void
fill_content(const Request &request, Data &data, const Row &row)
{
	const std::string content = content_of(row);
	const bool is_json = !row["message"].is_null();
	const size_t most = is_json || is_text(content) ? most_text : most_dumped;
	const std::string shown = content.substr(0, most);

	data["body"] = {{"text", is_json			 ? indented_json(shown)
							 : most == most_text ? shown
												 : dump_of(shown)},
					{"is_json", is_json},
					{"size", human_size(std::ssize(content))},
					{"cut_at", content.size() > most ? human_size(static_cast<std::int64_t>(most)) : ""},
					{"download", request.url.with("download", "yes")}};
	data["shown_headers"] = json_of(row["headers"]);
}

void
fill_timeline(Connection &db, Data &timeline, const Row &job)
{
	const std::string state = job["state"].text();
	const Result attempts = attempts_of(db, job);
	const std::int64_t ended = job["attempts"].integer() - (state == "running");
	const auto add = [&](std::string_view tone, const Cell &time, const std::string &title,
						 const std::string &text = {}, const OptionalText &error = {}) {
		timeline.add({{"tone", tone}, {"time", time}, {"event", title}, {"text", text}, {"error", error}});
	};
	const auto worker_of = [](const Row &row) {
		const std::string name = row["application_name"].text();

		return row["pid"].is_null()
				   ? ""
				   : fmt::format(" in process {}{}", row["pid"].view(), name.empty() ? name : " (" + name + ")");
	};
	bool error_is_shown = false;

	add("ready", job["created_at"], "Created", job["producer"].is_null() ? "" : "by " + job["producer"].text());
	for (const Row attempt : attempts)
	{
		std::string outcome = attempt["outcome"].text();
		const std::string time = duration_of(attempt["duration"]);

		std::ranges::replace(outcome, '_', ' ');
		add(outcome == "completed" || outcome == "cancelled" ? outcome : "failed",
			attempt[attempt["ended_at"].is_null() ? "started_at" : "ended_at"],
			fmt::format("Attempt {} {}", attempt["attempt"].view(), outcome),
			(time.empty() ? "" : "after " + time) + worker_of(attempt), attempt["error"].optional());
		error_is_shown |= attempt["error"].view() == job["last_error"].view();
	}
	if (attempts.empty() && ended > 0 && state != "completed")
		add("failed", job[state == "running" ? "finished_at" : "started_at"],
			counted(ended, "attempt") + " without success", "With the option keep_finished, each attempt is recorded.",
			job["last_error"].optional());
	else if (!error_is_shown && !job["last_error"].is_null())
		add("failed", job["finished_at"], "Last error", "", job["last_error"].optional());
	if (state == "running")
		add(state, job["started_at"], fmt::format("Attempt {} is running", job["attempts"].view()), worker_of(job));
	else if (state == "scheduled" || state == "retrying")
		add("scheduled", job["run_at"], state == "scheduled" ? "Due" : "Next attempt");
	else if (state == "ready")
		add(state, job["run_at"], "Waiting for a worker");
	else if (state != "completed" || attempts.empty())
		add(state, job["finished_at"], static_cast<char>(std::toupper(state[0])) + state.substr(1));
}

/* The button beside the explanation. */
Data
remedy_of(Request &request, Remedy remedy, const Row &job)
{
	const std::string queue = job["queue"].text();
	const auto button = [](const char *label, const Data &url) {
		return url.empty() ? Data() : Data{{"label", label}, {"url", url}};
	};

	switch (remedy)
	{
		case Remedy::resume:
			return button("Resume the queue", request.action("resume", {{"queue", queue}}));
		case Remedy::raise_limit:
			return button("Change the limit",
						  request.action("configure", {{"queue", queue}, {"option", job["wait_reason"].text()}}));
		case Remedy::raise_key_limit:
			return button("Change the key's limit",
						  request.action("limit", {{"queue", queue}, {"key", job["key"].text()}}));
		case Remedy::see_workers:
			return button("See the workers", Url("/workers", {{"queue", queue}}));
		case Remedy::see_status:
			return button("See the overview", Url("/"));
		default:
			return {};
	}
}

/* Celery and Active Job have limits of their own, which the server does not know. Django's tasks have none. */
bool
is_retried_by_framework(const Row &job)
{
	return job["headers"].view().find("\"kombu\": ") != std::string_view::npos ||
		   (!job["arguments"].is_null() && (job["message"].view().find("\"job_class\": ") != std::string_view::npos ||
											job["message"].view().find("\"task\": ") == std::string_view::npos));
}

void
fill_job(Request &request, Data &data, const Row &job)
{
	const std::string_view state = job["state"].view();
	const Explanation explanation = explain_job(job);
	const bool is_dead = state == "dead";
	const bool is_waiting = state == "waiting";
	const bool can_run = state == "scheduled" || state == "retrying" || is_dead;
	const bool can_change = can_run || state == "ready";
	const auto action = [&](bool applies, const char *name, const OptionalText &delay = {}) {
		return !applies ? Data()
						: request.action(name, {{"queue", job["queue"].text()},
												{"id", job["message_id"].text()},
												{"delay", delay},
												{"back", back_to_job(request)}});
	};

	data["why"] = {
		{"question", can_change || is_waiting},
		{"tone", is_dead				  ? "error"
				 : explanation.is_trouble ? "warning"
				 : state == "completed"	  ? "ok"
										  : "info"},
		{"sentence", explanation.why},
		{"headline", state == "completed" ? "" : abridged(error_headline(job["last_error"].view()), most_dumped)},
		{"is_earlier", !is_dead && state != "retrying" && job["attempts"].integer() > 0},
		{"advice", explanation.advice},
		{"remedy", remedy_of(request, explanation.remedy, job)}};
	data["run"] = action(can_run, is_dead ? "retry-dead" : "run-job");
	data["end_wait"] = action(is_waiting, "run-job");
	data["later"] = action(can_change, "run-job", "10 minutes");
	data["correct"] = action(can_change, "correct");
	data["cancel"] = action(can_change || is_waiting || state == "running", is_dead ? "discard-dead" : "cancel-job");
	data["is_letter"] = is_dead;
	if (is_retried_by_framework(job))
		data["found"]["max_attempts"] = "";
	data["shown_arguments"] = json_of(job["arguments"]);
	data["shown_result"] = json_of(job["result"]);
	data["took"] = duration_of(job["duration"]);
	fill_timeline(request.db(), data["timeline"], job);
	data["has_timeline"] = true;
	if (const std::optional<JobProgress> progress = progress_of(request.db(), job))
		data["reported"] = {{"amount", progress->amount},
							{"percent", progress->percent},
							{"words", request.mask.is_on() ? "" : progress->text},
							{"age", human_age(progress->age)}};
	add_flow(data, request, job);
}

void
fill_groups(Request &request, Data &groups, const Row &message)
{
	const std::string queue = message["queue"].text();

	for (const Row standing : standings_of(request.db(), message))
	{
		const std::string state = standing["state"].text();
		const std::string group = standing["consumer_group"].text();
		const auto for_letter = [&](const char *name) {
			return state == "dead" ? request.action(name, {{"queue", queue}, {"id", standing["dead_id"].text()}})
								   : Data();
		};
		const bool can_skip = state == "retrying" || state == "blocked";

		groups["rows"].add(
			{{"group", group},
			 {"standing", state},
			 {"tone", state == "done"	   ? "completed"
					  : state == "waiting" ? "ready"
										   : state},
			 {"sentence", explain_standing(standing)},
			 {"error", standing["error"]},
			 {"retry_at", standing["retry_at"]},
			 {"retry", for_letter("retry-dead")},
			 {"correct_letter", for_letter("correct")},
			 {"is_blocked", state == "blocked"},
			 {"skip", !can_skip
						  ? Data()
						  : request.action("skip", {{"queue", queue},
													{"group", group},
													{"partition", message["partition"].text()},
													{"offset", state == "retrying" ? message["msg_offset"].optional()
																				   : std::nullopt}})}});
	}
	groups["has_rows"] = !groups["rows"].empty();
}

/* A timer of a log, or a dead letter whose message the log no longer has. */
void
fill_outside_log(Request &request, Data &data, const Row &row)
{
	const std::string queue = row["queue"].text();
	const bool is_dead = row["state"].view() == "dead";
	const std::pair<const char *, OptionalText> which = {is_dead ? "id" : "timer",
														 row[is_dead ? "message_id" : "timer_key"].text()};

	data["why"] = {{"tone", is_dead ? "error" : "info"},
				   {"sentence", is_dead ? "It is a dead letter." : "It is a timer whose time has not come."},
				   {"advice", row["last_error"]}};
	data["run"] = request.action(is_dead ? "retry-dead" : "run-timer", {{"queue", queue}, which});
	data["cancel"] = request.action(is_dead ? "discard-dead" : "cancel-timer", {{"queue", queue}, which});
	data["is_letter"] = is_dead;
}

/* Of the message that blocks a partition, only the offset is known. */
Response
redirect_to_id(Request &request)
{
	const std::string queue = request.required("queue");
	const std::string partition = request.required("partition");
	const std::int64_t offset = request.integer("offset", 0, 0, INT64_MAX);
	const OptionalText id = id_at_offset(request.db(), queue, partition, offset);

	if (!id)
		throw NotFound(fmt::format("partition \"{}\" has no message at offset {}", partition, offset));
	return Response::redirect(request.url.with("offset", {}).with("id", id));
}

Response
message_page(Request &request)
{
	if (request.text("offset"))
		return redirect_to_id(request);

	const std::string id = request.required("id");
	const std::optional<FoundMessage> found =
		find_message(request.db(), request.text("queue"), id, request.text("partition"));
	const OptionalText queue = found ? found->part.queue : request.text("queue");
	Data data = {{"id", id},
				 {"queue", queue},
				 {"queue_page", Url("/queue", {{"name", queue}})},
				 {"list", Url("/messages", {{"queue", queue}})},
				 {"search", Url("/messages", {{"search", id}})}};

	if (!found)
	{
		/* with a warning, the job may be on a node that was left out */
		const bool existed = request.text("existed") && request.warnings.empty();

		data["existed"] = existed;

		Response gone = Response::page("message", existed ? "No longer in the queue" : "No such message", data);

		gone.status = 404;
		return gone;
	}

	const Row &row = found->row;
	const bool is_job = found->part.source == Source::jobs;

	if (request.text("download"))
		return Response::download(id + (row["message"].is_null() ? ".bin" : ".json"), "application/octet-stream",
								  [content = content_of(row)](const Response::Write &write) { write(content); });
	for (int i = 0; i < found->result.columns(); i++)
		if (row[i].view().size() < most_text)
			data["found"][found->result.column_name(i)] = row[i];
	data["noun"] = is_job ? "Job" : "Message";
	data["short_id"] = short_id(row["message_id"].text());
	if (is_job && !row["type"].is_null())
		data["type_page"] = Url("/type", {{"queue", queue}, {"name", row["type"].text()}});
	data["siblings"] =
		Url("/messages", {{"queue", queue}, {is_job ? "key" : "partition", row[is_job ? "key" : "partition"].text()}});
	fill_content(request, data, row);
	if (is_job)
		fill_job(request, data, row);
	else if (found->part.source == Source::log)
		request.part(data["groups"], [&](Data &groups) { fill_groups(request, groups, row); });
	else
		fill_outside_log(request, data, row);
	return Response::page("message", fmt::format("{} {}", is_job ? "Job" : "Message", id), data);
}

const PageEntry message_entry({"/message", message_page, nullptr, 0, "/messages"});

} // namespace

} // namespace queen::cli::ui
