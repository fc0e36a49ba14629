/*
 * schedules.cpp: the page of cron rules and timers, of all queues or of one, and that of a rule's runs.
 */
#include "actions/action.h"
#include "base/text.h"
#include "output/units.h"
#include "output/values.h"
#include "queries/job_types.h"
#include "queries/managed_queues.h"
#include "queries/search.h"
#include "ui/figures.h"

namespace queen::cli::ui
{

namespace
{

constexpr int rows_per_page = 50;
constexpr int queues_per_page = 10;
constexpr int timers_per_queue = 5;

/* A job that was postponed is scheduled without being a timer. */
constexpr Sql or_has_postponed_jobs =
	" OR CASE WHEN kind = 'work' THEN EXISTS "
	"(SELECT FROM queen.list_jobs(queue, 'scheduled', max_rows => 100) WHERE timer_key IS NULL) END";

constexpr Sql last_outcome =
	", (SELECT outcome FROM queen.list_cron_runs(queue, timer_key, 3) WHERE outcome <> 'paused' LIMIT 1) AS outcome";

/* A class of the stylesheet. */
std::string_view
tone_of(std::string_view outcome)
{
	if (outcome == "skipped" || outcome == "missed" || outcome == "discarded")
		return "warning";
	return outcome == "sent" ? "completed" : outcome == "waiting" ? "ready" : outcome;
}

/* For partials/more_rows.html. */
void
add_paging(Data &part, const Request &request, const Url &first_page, const std::optional<Url> &next)
{
	const bool is_first = first_page.target() == request.url.target();

	part["has_pages"] = next || !is_first;
	part["first_page"] = is_first ? Data() : Data(first_page);
	part["next"] = next ? Data(*next) : Data();
}

/* One row more than a page, in the order of queue and key; or the rule with this key. */
Result
find_rules(Request &request, const OptionalText &queue, const OptionalText &key)
{
	const OptionalText after_queue = queue ? queue : request.text("rules_queue");
	const auto query = [&](const Statement &queues) {
		return Statement(
			"SELECT queue, timer_key, cron, timezone, next_at, last_at, last_at > now() AS was_early, "
			R"(last_error, $1$2 FROM (SELECT queue FROM $3 WHERE queue COLLATE "C" >= $4 )"
			R"(ORDER BY queue COLLATE "C") q, queen.list_cron_rules(queue, CASE WHEN queue = $4 THEN $5 END, $6) r )"
			R"(WHERE timer_key = coalesce($7, timer_key) ORDER BY queue COLLATE "C", timer_key COLLATE "C" LIMIT $8)",
			queries::brief_content(request.db()), last_outcome, queues, after_queue.value_or(""),
			request.text("rules_after"), key ? INT32_MAX : rows_per_page + 1, key, rows_per_page + 1);
	};

	if (queue)
		return request.db().run(query(Statement("(SELECT $1::text AS queue) q", *queue)));
	return queries::over_managed_queues(request.db(), [&](Sql queues) { return query(Statement(queues)); });
}

void
add_rules(Data &part, Request &request, const OptionalText &queue, const OptionalText &only_key = {})
{
	const Result rules = find_rules(request, queue, only_key);
	std::optional<Url> next;

	for (int i = 0; i < std::min(rules.size(), rows_per_page); i++)
	{
		const Row rule = rules[i];
		const std::string name = rule["queue"].text();
		const std::string key = rule["timer_key"].text();
		const bool is_paused = rule["next_at"].is_null();
		const auto action = [&](const char *what) { return request.action(what, {{"queue", name}, {"timer", key}}); };

		part["rows"].add({{"name", name},
						  {"url", Url("/schedules", {{"queue", name}})},
						  {"key", key},
						  {"cron", rule["cron"]},
						  {"timezone", rule["cron"].view().starts_with("@every") ? Data() : rule["timezone"]},
						  {"due", time_of(rule["next_at"])},
						  {"last", time_of(rule["last_at"])},
						  {"was_early", rule["was_early"]},
						  {"outcome", rule["outcome"]},
						  {"tone", tone_of(rule["outcome"].view())},
						  {"runs_url", Url("/cron", {{"queue", name}, {"key", key}})},
						  {"error", rule["last_error"]},
						  {"type", rule["type"]},
						  {"arguments", rule["_arguments"]},
						  {"run", is_paused ? Data() : action("run-cron")},
						  {"toggle", action(is_paused ? "resume-cron" : "pause-cron")},
						  {"remove", action("remove-cron")}});
		if (i + 1 == rows_per_page && rules.size() > rows_per_page)
			next = request.url.with("rules_queue", name).with("rules_after", key);
	}
	part["has_rows"] = !rules.empty();
	add_paging(part, request, request.url.with("rules_queue", {}).with("rules_after", {}), next);
}

/* Only for the jobs of a work queue does SQL have the order of time. */
Statement
timers_query(Connection &db, const std::string &queue, bool as_jobs, const OptionalText &key, const OptionalText &after,
			 int max_rows)
{
	if (as_jobs)
		return Statement("SELECT timer_key, message_id, run_at AS deliver_at, resume_after, NULL AS partition, "
						 "CASE WHEN wait_reason = 'timer_failed' THEN last_error END AS last_error, "
						 "headers ? 'queen_cron' AND timer_key IS NOT NULL AS is_of_rule, $1 "
						 "FROM queen.list_jobs($2, 'scheduled', after => $3, max_rows => $4)",
						 queries::brief_content(db), queue, after, max_rows);

	Statement query = Statement("SELECT t.timer_key, t.message_id, t.deliver_at, t.timer_key AS resume_after, "
								"nullif(t.partition, 'Default') AS partition, t.last_error, false AS is_of_rule, $1",
								queries::brief_content(db));

	if (key)
		return query.sql(" FROM queen.peek_timer($1, $2) t", queue, *key);
	return query.sql(
		" FROM queen.list_timers($1, after_key => $2, max_rows => $3) l, queen.peek_timer($1, l.timer_key) t", queue,
		after, max_rows);
}

Data
timer_row(Request &request, const std::string &queue, const Row &timer, bool as_job)
{
	const std::string id = timer["message_id"].text();
	const OptionalText key = timer["timer_key"].optional();
	const bool is_of_rule = timer["is_of_rule"].boolean();

	return {{"key", key == id ? Data() : key}, /* a delayed message has no key of its own */
			{"is_of_rule", is_of_rule},
			{"url", Url("/message", {{"queue", queue}, {"id", id}})},
			{"due", time_of(timer["deliver_at"])},
			{"is_late", seconds_since(timer["deliver_at"].view()) > 60},
			{"partition", timer["partition"]},
			{"error", timer["last_error"]},
			{"type", timer["type"]},
			{"arguments", timer["_arguments"]},
			{"run", as_job ? request.action("run-job", {{"queue", queue}, {"id", id}})
						   : request.action("run-timer", {{"queue", queue}, {"timer", key}})},
			{"cancel", as_job ? request.action("cancel-job", {{"queue", queue}, {"id", id}})
							  : request.action("cancel-timer", {{"queue", queue}, {"timer", key}})}};
}

/* For partials/timers.html. Returns where the next page begins, if there is one. */
OptionalText
add_timers(Data &part, Request &request, const std::string &queue, bool is_work, int max_rows)
{
	const OptionalText key = request.text("key");
	const bool as_jobs = is_work && !key;
	const Result timers =
		request.db().run(timers_query(request.db(), queue, as_jobs, key, request.text("after"), max_rows + 1));

	part["is_by_time"] = as_jobs;
	for (int i = 0; i < timers.size(); i++)
	{
		if (i == max_rows || timers[i]["message_id"].is_null())
			return timers[i == max_rows ? i - 1 : i]["resume_after"].text();
		part["has_rows"] = true;
		part["rows"].add(timer_row(request, queue, timers[i], as_jobs));
	}
	return std::nullopt;
}

void
add_timers_of_one_queue(Data &part, Request &request, const std::string &queue)
{
	/* a queue may have timers before it exists */
	const bool is_work = !request.db().run("SELECT FROM queen.describe_queues($1) WHERE kind = 'work'", queue).empty();
	const OptionalText after = add_timers(part, request, queue, is_work, rows_per_page);

	add_paging(part, request, request.url.with("after", {}),
			   after ? std::optional(request.url.with("after", after)) : std::nullopt);
}

/* The queues whose next timer is due first. */
void
add_timers_of_all_queues(Data &part, Request &request)
{
	const std::int64_t first = request.integer("from", 0, 0, INT32_MAX);
	const Result queues = queries::over_managed_queues(request.db(), [&](Sql all) {
		return Statement(
				   "SELECT queue, kind FROM $1 WHERE EXISTS (SELECT FROM queen.list_timers(queue, max_rows => 1)) $2",
				   all, or_has_postponed_jobs)
			/* next_timer needs all nodes */
			.sql(request.db().has_left_out_node ? Sql(" ORDER BY ") : Sql(" ORDER BY queen.next_timer(queue), "))
			.sql("queue OFFSET $1 LIMIT $2", first, queues_per_page + 1);
	});

	for (int i = 0; i < std::min(queues.size(), queues_per_page); i++)
	{
		const std::string queue = queues[i]["queue"].text();
		Data &card = part["cards"].add(
			{{"name", queue}, {"kind", queues[i]["kind"]}, {"all_url", Url("/schedules", {{"queue", queue}})}});

		request.part(card["timers"], [&](Data &timers) {
			timers["has_more"] =
				add_timers(timers, request, queue, queues[i]["kind"].view() == "work", timers_per_queue).has_value();
		});
	}
	part["has_cards"] = !queues.empty();
	add_paging(part, request, request.url.with("from", {}),
			   queues.size() > queues_per_page
				   ? std::optional(request.url.with("from", std::to_string(first + queues_per_page)))
				   : std::nullopt);
}

Response
schedules_page(Request &request)
{
	const OptionalText queue = request.text("queue");
	Data data = {{"queue", queue}};
	const auto part = [&](const char *name, const std::function<void(Data &)> &fill) {
		request.part(data[name], [&](Data &target) { needing_right("reader", [&] { fill(target); }); });
	};

	part("rules", [&](Data &rules) { add_rules(rules, request, queue); });
	if (!queue)
	{
		part("queues", [&](Data &queues) { add_timers_of_all_queues(queues, request); });
		return Response::page("schedules", "Schedules", std::move(data));
	}
	data["exact_queue"] = Data::exact(*queue);
	data["queue_url"] = Url("/queue", {{"name", queue}});
	data["typed_key"] = Data::exact(request.text("key").value_or(""));
	part("one_queue", [&](Data &timers) { add_timers_of_one_queue(timers, request, *queue); });
	return Response::page("schedules", "Schedules of " + *queue, std::move(data));
}

Response
cron_page(Request &request)
{
	const std::string queue = request.required("queue");
	const std::string key = request.required("key");
	Data data = {{"queue", queue}, {"key", key}, {"rules_url", Url("/schedules", {{"queue", queue}})}};

	for (const Row run : queries::cron_runs(request.db(), queue, key))
		data["runs"].add(
			{{"due", time_of(run["due_at"])},
			 {"outcome", run["outcome"]},
			 {"tone", tone_of(run["outcome"].view())},
			 {"skipped", run["skipped"].integer() > 1 ? counted(run["skipped"].integer(), "run") : ""},
			 {"duration", duration_of(run["duration"])},
			 {"attempts", count_of(run["attempts"])},
			 {"error", error_headline(run["error"].view())},
			 {"short_id", run["message_id"].is_null() ? "" : queries::short_id(run["message_id"].text())},
			 {"url", Url("/message", {{"queue", queue}, {"id", run["message_id"].optional()}, {"existed", "yes"}})}});
	request.part(data["rule"],
				 [&](Data &part) { needing_right("reader", [&] { add_rules(part, request, queue, key); }); });
	data["has_runs"] = !data["runs"].empty();
	return Response::page("cron", "Runs of " + key, std::move(data));
}

const PageEntry schedules_entry({"/schedules", schedules_page, "Schedules", 50});
const PageEntry cron_entry({.path = "/cron", .get = cron_page, .under = "/schedules"});

} // namespace

} // namespace queen::cli::ui
