/*
 * messages.cpp: the page with one search over every state of both kinds of queue.
 */
#include <algorithm>
#include <set>
#include <utility>

#include "base/text.h"
#include "output/units.h"
#include "queries/messages.h"
#include "queries/search.h"
#include "ui/figures.h"
#include "ui/type_figures.h"
#include "ui/worker_tables.h"

namespace queen::cli::ui
{

namespace
{

using namespace queries;
using Time = std::chrono::steady_clock;

constexpr int page_rows = 50;

/* Among all queues, one with many matches must not hide the others. */
constexpr int rows_per_part = 5;

/* A search that takes too long shows what it has, and a link to go on. */
constexpr int examined_per_call = 100'000;

/* The tabs get exact counts only if that is cheap. */
constexpr std::int64_t few_messages = 20'000;
constexpr size_t few_queues = 100;

constexpr int queues_with_causes = 4;
constexpr size_t longest_headline = 500;

constexpr const char *filters[] = {"search", "id", "type", "cause", "key", "partition", "error"};

using Counts = std::map<std::string, std::optional<std::int64_t>>;

bool
is_unfinished(std::string_view state)
{
	return state == "scheduled" || state == "ready" || state == "running" || state == "retrying" ||
		   state == "waiting" || state == "dead";
}

OptionalText
chosen_state(const Request &request)
{
	const std::string state = keyword_of(request.text("state").value_or(""));

	return state.empty() ? OptionalText() : state;
}

/* One request's search. */
class Search
{
  public:
	explicit Search(Request &request);

	void fill_tabs(Data &data);
	void fill_rows(Data &data);
	void fill_actions(Data &data) const;
	void fill_causes(Data &cards) const;

  private:
	Counts exact_counts();
	Counts collected_counts(Data &data);
	void add_row(Data &rows, const Row &row, Source source);
	std::vector<std::pair<Part, MessageSelection>> parts_to_read(const QueueName &queue) const;
	Data bulk_buttons(const QueueName &queue, bool is_paged) const;
	void read_one_queue(Data &data);
	void read_all_queues(Data &data);
	MessagePage read(const Part &part, const MessageSelection &selection, const OptionalText &after, int max_rows);
	Url first_page() const;

	Request &request_;
	Connection &db_;
	const OptionalText queue_;
	const std::vector<QueueName> queues_;
	const OptionalText state_ = chosen_state(request_);
	const bool wants_failed_ = state_ == failed_states;
	MessageSelection selection_;
	bool is_filtered_ = false;
	Time::time_point deadline_;
	int shown_ = 0;
	std::map<std::string, std::set<std::string>> shown_states_; /* by queue */
	bool lacks_right_ = false;
	bool is_incomplete_ = false; /* in one of all queues */
};

Search::Search(Request &request)
	: request_(request), db_(request.db()), queue_(request.text("queue")), queues_(queue_names(db_, queue_))
{
	is_filtered_ = std::ranges::any_of(filters, [&](const char *name) { return request.text(name).has_value(); });
	for (const char *name : {"error", "cause"})
		request.mask.check(name, request.text(name).value_or(""));
	selection_.type = request.text("type");
	selection_.cause = request.text("cause");
	selection_.key = request.text("key");
	selection_.partition = request.text("partition");
	selection_.error = request.text("error");
	selection_.any_case = true;
	if (state_)
		selection_.add_states(wants_failed_ ? "retrying,dead" : *state_);
	if (const OptionalText id = request.text("id"))
		selection_.ids = {*id};

	const std::string text = request.text("search").value_or("");

	if (request.mask.is_on() && (is_uuid(text) || is_short_id(text)))
		selection_.ids = {text};
	else if (!text.empty())
	{
		request.mask.check("search", text);
		add_search_or_id(db_, queue_, selection_, text);
	}
}

Url
Search::first_page() const
{
	return request_.url.with("part", {}).with("after", {});
}

/* Of every state, whichever is selected. Empty if that would take too long. */
Counts
Search::exact_counts()
{
	const std::chrono::milliseconds count_time = request_.patience() / 4;
	const std::chrono::milliseconds usual_limit = std::exchange(db_.time_limit, count_time);
	const std::shared_ptr<void> restore(nullptr, [&](void *) { db_.time_limit = usual_limit; });
	const Time::time_point deadline = Time::now() + count_time;
	MessageSelection any_state = selection_;
	Counts counts;
	bool lacks_history = false;

	any_state.states.clear();
	for (const char *state : message_states)
		counts[state] = 0;
	for (const QueueName &queue : queues_)
		for (const Part &part : parts_of(queue, any_state))
			try
			{
				if (Time::now() > deadline)
					return {};
				for (const Row row : count_messages(db_, part, any_state, few_messages))
				{
					std::optional<std::int64_t> &count = counts[row["state"].text()];

					/* a work queue without history has null for the jobs that it does not keep */
					lacks_history |= row["count"].is_null() && part.source == Source::jobs;
					if (row["count"].is_null() && part.source != Source::jobs)
						count.reset();
					else if (count)
						*count += row["count"].integer();
				}
			}
			catch (const Error &error)
			{
				if (error.sqlstate == "57014" || (db_.spans_cluster() && is_node_failure(error)))
					return {};
				if (!is_out_of_reach(error))
					throw;
				if (queue_ && part.source != Source::jobs)
					counts[part.source == Source::log_dead ? "dead" : "scheduled"].reset();
			}
	for (const char *state : {"completed", "cancelled"})
		if (lacks_history && counts[state] == 0)
			counts[state].reset();
	return counts;
}

Counts
Search::collected_counts(Data &data)
{
	const Result sums =
		db_.run("SELECT sum(scheduled) AS scheduled, sum(ready) FILTER (WHERE kind = 'work') AS ready, "
				"sum(running) AS running, sum(retrying) AS retrying, sum(dead) AS dead, "
				"sum(messages) FILTER (WHERE kind = 'log') AS retained, max(collected_at) AS collected_at, "
				"bool_or(kind = 'work' AND (messages <= ready + in_flight) IS NOT TRUE) AS may_wait "
				"FROM queen.describe_queues($1)",
				queue_);
	Counts counts;

	for (const char *state : {"scheduled", "ready", "running", "retrying", "dead", "retained"})
		if (!sums[0][state].is_null())
			counts[state] = sums[0][state].integer();
	if (!sums[0]["may_wait"].boolean())
		counts["waiting"] = 0;
	else if (counts.contains("ready") && request_.has_right("list_queue_stats", queue_))
		counts["waiting"] = count_waiting(db_, queue_);
	data["collected_at"] = sums[0]["collected_at"];
	return counts;
}

void
Search::fill_tabs(Data &data)
{
	const bool has_logs = std::ranges::any_of(queues_, &QueueName::is_log);
	const bool has_jobs = !std::ranges::all_of(queues_, &QueueName::is_log);
	const OptionalText current = state_;
	Counts counts = is_filtered_ ? Counts() : collected_counts(data);
	std::int64_t total = 0;

	for (const auto &[state, count] : counts)
		total += *count;
	if (total <= few_messages && (is_filtered_ || queues_.size() <= few_queues))
		if (Counts exact = exact_counts(); !exact.empty())
		{
			counts = std::move(exact);
			data["collected_at"] = {};
		}
	data["tabs"].add({{"label", "All"}, {"url", first_page().with("state", {})}, {"current", !current}, {"count", ""}});
	if (wants_failed_)
		data["tabs"].add({{"label", "Failed"}, {"url", first_page()}, {"current", true}, {"count", ""}});
	for (std::string state : message_states)
	{
		const std::optional<std::int64_t> count = counts[state];
		const bool applies = state == "retained" ? has_logs : has_jobs || state == "dead" || state == "scheduled";
		const bool is_rare = state == "waiting" || state == "expired" || state == "replaced";
		Data tab = {{"url", first_page().with("state", state)},
					{"current", current == state},
					{"count", count ? human_count(*count) : ""}};

		if (current != state && (!applies || (is_rare && count == 0)))
			continue;
		state[0] = static_cast<char>(std::toupper(state[0]));
		tab["label"] = state;
		data["tabs"].add(tab);
	}
}

void
Search::add_row(Data &rows, const Row &row, Source source)
{
	const std::string queue = row["queue"].text();
	const std::string id = row["message_id"].text();
	const std::string_view state = row["state"].view();
	const bool is_job = source == Source::jobs;
	const bool is_dead = state == "dead";
	const bool can_run = is_job && (state == "scheduled" || state == "retrying");
	const bool can_cancel = is_job && is_unfinished(state) && !is_dead;
	/* that column has more of the error, and Python names its exception last */
	const Cell error = row[is_dead || state == "retrying" ? "_why" : "last_error"];
	Data &item = rows.add({
		{"url", Url("/message", {{"queue", queue}, {"id", id}, {"partition", row["partition"].optional()}})},
		{"short_id", short_id(id)},
		{"arguments", row["_arguments"]},
		{"last_error", row["last_error"].is_null() ? "" : abridged(error_headline(error.view()), longest_headline)},
		{"is_earlier", state == "running" || state == "waiting" || state == "completed"},
		{"reported", progress_line(request_, row["_progress"])},
		{"queue_url", first_page().with("queue", queue)},
		{"took", duration_of(row["duration"])},
		{"tries", row["attempts"].integer() > 1 ? counted(row["attempts"].integer(), "attempt") : ""},
		{"retry", is_dead ? request_.action("retry-dead", {{"queue", queue}, {"id", id}}) : Data()},
		{"discard", is_dead ? request_.action("discard-dead", {{"queue", queue}, {"id", id}}) : Data()},
		{"run", can_run ? request_.action("run-job", {{"queue", queue}, {"id", id}}) : Data()},
		{"cancel", can_cancel ? request_.action("cancel-job", {{"queue", queue}, {"id", id}}) : Data()},
	});

	for (const char *column : {"queue", "message_id", "state", "key", "partition", "msg_offset", "consumer_group",
							   "created_at", "wait_detail", "wait_until", "type"})
		item[column] = row[column];
	shown_states_[queue].emplace(state);
	shown_++;
}

MessagePage
Search::read(const Part &part, const MessageSelection &selection, const OptionalText &after, int max_rows)
{
	try
	{
		return read_messages(db_, part, selection, Shape::brief, after, max_rows, examined_per_call);
	}
	catch (const Error &error)
	{
		if (!is_out_of_reach(error))
			throw;
		lacks_right_ |= error.sqlstate == "42501";
		return {Result(), {}, {}};
	}
}

/* A failed job whose retry is due, or was put off, differs from the others in its state only by its error. */
std::vector<std::pair<Part, MessageSelection>>
Search::parts_to_read(const QueueName &queue) const
{
	std::vector<std::pair<Part, MessageSelection>> parts;
	MessageSelection with_error = selection_;

	with_error.states = {"scheduled", "ready", "running"};
	with_error.cause = selection_.cause.value_or(any_cause);
	for (const Part &part : parts_of(queue, selection_))
		parts.emplace_back(part, selection_);
	if (wants_failed_)
		for (const Part &part : parts_of(queue, with_error))
			parts.emplace_back(part, with_error);
	return parts;
}

void
Search::read_one_queue(Data &data)
{
	const auto parts = parts_to_read(queues_[0]);
	size_t at = request_.integer("part", 0, 0, 2);
	OptionalText after = request_.text("after");

	while (at < parts.size() && shown_ < page_rows && Time::now() < deadline_)
	{
		const auto &[part, selection] = parts[at];
		const MessagePage page = read(part, selection, after, page_rows - shown_);

		for (const Row &row : page.rows)
			add_row(data["rows"], row, part.source);
		after = page.after;
		at += !after;
	}
	if (at < parts.size())
		data["next"] = request_.url.with("part", std::to_string(at)).with("after", after);
}

void
Search::read_all_queues(Data &data)
{
	const OptionalText after = request_.text("after");

	for (const QueueName &queue : queues_)
	{
		bool has_more = false;
		bool has_stopped = false;

		if (after && queue.name <= *after)
			continue;
		for (const auto &[part, selection] : parts_to_read(queue))
		{
			const MessagePage page = read(part, selection, {}, rows_per_part);

			for (const Row &row : page.rows)
				add_row(data["rows"], row, part.source);
			has_more |= page.after.has_value();
			has_stopped |= page.stopped_early;
		}
		is_incomplete_ |= has_stopped;
		if (has_more)
			data["rows"].add({{"more", first_page().with("queue", queue.name)},
							  {"queue", queue.name},
							  {"has_stopped", has_stopped}});
		if ((shown_ >= page_rows || Time::now() > deadline_) && &queue != &queues_.back())
		{
			data["next"] = request_.url.with("after", queue.name);
			return;
		}
	}
}

void
Search::fill_rows(Data &data)
{
	deadline_ = Time::now() + request_.patience();
	if (queue_)
		read_one_queue(data);
	else
		read_all_queues(data);
	data["has_rows"] = !data["rows"].empty();
	data["shown"] = human_count(shown_);
	data["stopped_early"] = is_incomplete_ || (!data["next"].empty() && shown_ < page_rows);
	data["first"] = request_.text("after") || request_.text("part") ? Data(first_page()) : Data();
	data["wants_failed"] = wants_failed_;
	data["lacks_right"] = lacks_right_;
	data["no_queues"] = queues_.empty();
	data["is_filtered"] = is_filtered_;
	data["in_errors"] = request_.text("search") && !selection_.error
							? Data(first_page().with("search", {}).with("error", request_.text("search")))
							: Data();
	data["may_have_finished"] = !std::ranges::all_of(queues_, &QueueName::is_log) &&
								(selection_.has_state("completed") || selection_.has_state("cancelled"));
}

/* For all that match, which the page of the action counts. */
Data
Search::bulk_buttons(const QueueName &queue, bool is_paged) const
{
	const OptionalText state = state_;
	Data buttons;
	const auto add = [&](const std::string &label, const char *icon, const char *action, const OptionalText &states) {
		const Data url = request_.action(
			action, {{"queue", queue.name},
					 {"state", states},
					 {"key", selection_.key},
					 {"partition", selection_.partition},
					 {"error", selection_.error},
					 {"any_case", selection_.error ? OptionalText("yes") : std::nullopt},
					 {"type", selection_.type},
					 {"cause", wants_failed_ && states ? selection_.cause.value_or(any_cause) : selection_.cause},
					 {"search", request_.text("search")},
					 {"all", is_filtered_ || states ? OptionalText() : "yes"}});

		if (!url.empty())
			buttons.add(
				{{"label", label}, {"icon", icon}, {"url", url}, {"destroys", icon == std::string_view("cancel")}});
	};
	const auto may_list = [&](const std::string &one) {
		return state == one || (wants_failed_ && is_paged) ||
			   ((wants_failed_ || (is_filtered_ && !state)) && shown_states_.at(queue.name).contains(one));
	};

	if (may_list("dead"))
		add(state == "dead" ? "Retry all" : "Retry the dead", "retry", "retry-dead", {});
	for (const std::string waiting : {"retrying", "scheduled"})
		if (!queue.is_log && may_list(waiting))
			add(state == waiting ? "Run all now" : "Run the " + waiting, "play", "run-jobs", waiting);
	if (!queue.is_log && (is_filtered_ || state) && std::ranges::all_of(selection_.states, is_unfinished))
		add("Cancel all", "cancel", "cancel-jobs", wants_failed_ ? "scheduled, ready, running, retrying, dead" : state);
	return buttons;
}

/* An action takes one queue, and ids or criteria, but not both. */
void
Search::fill_actions(Data &data) const
{
	for (const QueueName &queue : queues_)
	{
		if (!selection_.ids.empty() || !shown_states_.contains(queue.name))
			continue;

		const Data buttons = bulk_buttons(queue, !data["next"].empty() || !data["first"].empty());

		if (queue_)
			data["bulk"] = buttons;
		else if (!buttons.empty())
			data["bulk"].add(
				{{"label", queue.name}, {"icon", "arrow"}, {"url", first_page().with("queue", queue.name)}});
	}
	data["has_actions"] = !data["bulk"].empty();
}

/* The causes know no other filter than the type, and must not count what the list leaves out. */
void
Search::fill_causes(Data &cards) const
{
	const OptionalText state = state_;
	const auto narrows = [&](const char *name) { return name != std::string_view("type") && request_.text(name); };

	if (!state || request_.text("after") || std::ranges::any_of(filters, narrows))
		return;
	if (queue_ && !queues_[0].is_log)
		for (const char *failed : {"retrying", due_states, "scheduled", "dead"})
			if (wants_failed_ || selection_.has_state(failed))
				add_cause_card(cards, request_, {*queue_, selection_.type, failed});
	if (!queue_ && state == "retrying")
		for (const Row row : db_.run("SELECT queue FROM queen.describe_queues() WHERE kind = 'work' AND retrying > 0 "
									 "ORDER BY retrying DESC, queue LIMIT $1",
									 queues_with_causes))
			add_cause_card(cards, request_, {row["queue"].text(), selection_.type, "retrying"});
}

Response
messages_page(Request &request)
{
	constexpr size_t most_suggestions = 500;
	const OptionalText queue = request.text("queue");
	Data data = {{"chosen_queue", queue},
				 {"chosen_state", chosen_state(request)},
				 {"queue_page", Url("/queue", {{"name", queue}})},
				 {"everywhere", request.url.with("queue", {}).with("part", {}).with("after", {})},
				 {"type_page", queue && request.text("type")
								   ? Data(Url("/type", {{"queue", queue}, {"name", request.text("type")}}))
								   : Data()},
				 {"chosen_type", request.text("type")},
				 {"has_rare_filter", request.text("key") || request.text("partition") || request.text("error")},
				 {"unfiltered", Url("/messages", {{"queue", queue}})}};

	for (const char *name : filters)
		data["form"][name] = Data::exact(request.text(name).value_or(""));
	data["form"]["queue"] = Data::exact(queue.value_or(""));
	request.part(data["list"], [&](Data &list) {
		Search search(request);

		search.fill_rows(list);
		search.fill_tabs(list);
		search.fill_actions(list);
		search.fill_causes(data["cause_cards"]);
		for (const Row row :
			 request.db().run("SELECT queue FROM queen.describe_queues() LIMIT $1", std::int64_t{most_suggestions}))
			data["suggestions"].add({{"name", row["queue"]}});
	});

	Data ignored;

	/* a consumer may not read the statistics */
	if (request.has_right("stat_job_types", queue))
		request.part(ignored, [&](Data &) {
			for (const Row row :
				 job_types(request.db(), {.queue = queue, .order_by = "completed", .max_rows = page_rows}))
				data["type_suggestions"].add({{"name", row["type"].optional().value_or(no_type)}});
		});
	return Response::page("messages", queue ? "Messages of " + *queue : "Messages", data);
}

const PageEntry messages_entry({"/messages", messages_page, "Messages", 30});

} // namespace

} // namespace queen::cli::ui
