/*
 * findings.cpp: what needs attention, and the way to its cause. See findings.h.
 */
#include "ui/findings.h"

#include <algorithm>
#include <set>

#include "output/units.h"
#include "queries/statistics.h"
#include "ui/type_figures.h"

namespace queen::cli::ui
{

namespace
{

constexpr int few_findings = 4;
constexpr int few_troubled_types = 5;
constexpr int most_findings = 500;

/* Where a problem of a queue is looked into; others lead to the queue's page. */
struct Remedy
{
	std::string_view code;
	const char *label;
	const char *page;
	const char *ending;
	const char *advice = nullptr; /* in place of a hint that names the SQL for what that page shows */
};

constexpr Remedy remedies[] = {
	{"no_consumer", "Workers", "/queue", "#workers"},
	{"stalled", "Workers", "/queue", "#workers", "Its workers are stuck, or every attempt fails. See what they hold."},
	{"handler_blocked", "Handler", "/queue", "#workers"},
	{"handler_differs", "Handler", "/queue", "#workers"},
	{"lapsed_messages", "Workers", "/queue", "#workers"},
	{"old_backlog", "Backlog", "/queue", "#charts"},
	{"unused_group", "Groups", "/queue", "#groups"},
	{"at_limit", "Limits", "/queue", "#limits", "More workers will not help. Raise the limit if it is too low."},
	{"paused", "Queue", "/queue", "", "Resume it when the reason for the pause is gone."},
	{"blocked_partitions", "Partitions", "/queue", "#blocked",
	 "Fix the cause of the error and retry the group, or skip the message."},
	{"unread_deleted", "Options", "/queue", "#options",
	 "Repair what the group keeps, raise the option retention, and dismiss this."},
	{"expired_jobs", "Options", "/queue", "#options"},
	{"new_dead_letters", "Causes", "/dead", "", "Fix the cause, then retry them."},
	{"unseen_dead_letters", "Causes", "/dead", "", "Fix the cause and retry them, or dismiss this."},
	{"many_dead_letters", "Causes", "/dead", "", "Retry or discard them."},
	{"failing_jobs", "Jobs", "/messages", "&state=failed", "Fix the cause, then run or retry the jobs."},
	{"retrying_jobs", "Jobs", "/messages", "&state=failed", "Fix the cause, then run or retry the jobs."},
	{"postponed_jobs", "Jobs", "/messages", "&state=scheduled", "See what the jobs wait for."},
	{"needs_dead_job", "Jobs", "/messages", "&state=waiting", "Retry the dead job, or cancel the one that waits."},
	{"jobs_keep_failing", "Jobs", "/messages", "&state=failed", "Fix the cause, then run the jobs."},
	{"restarted_jobs", "Workers", "/queue", "#workers",
	 "Give the workers longer to stop, or divide the job into steps."},
	{"long_running", "Workers", "/queue", "#workers",
	 "If it hangs, cancel it or restart its worker. A job that reports its progress is not taken for one that hangs."},
	{"slow_jobs", "History", "/types", "", "Look for a deployment, or a slow query or service."},
	{"cron_run_failed", "Runs", "/schedules", "", "Fix the cause, then retry its job or wait for the next run."},
	{"cron_runs_skipped", "Runs", "/schedules", ""},
	{"cron_paused", "Runs", "/schedules", "", "Resume it when the reason for the pause is gone."},
	{"late_timers", "Schedules", "/schedules", ""},
	{"failing_timers", "Schedules", "/schedules", "", "Look at their last errors."},
};

constexpr std::string_view codes_quoting_errors[] = {"failing_jobs", "postponed_jobs", "jobs_keep_failing",
													 "blocked_partitions", "cron_run_failed"};

constexpr std::string_view cluster_codes[] = {"node_away",	"node_refused",	  "map_incomplete",
											  "move_stuck", "outbox_failing", "outbox_slow"};

Data
dismissal_of(Request &request, const std::string &queue, const std::string &code, const OptionalText &group = {},
			 const OptionalText &subject = {})
{
	return request.action("dismiss", {{"queue", queue}, {"code", code}, {"group", group}, {"subject", subject}});
}

void
add_remedy(Data &finding, Request &request, Row problem)
{
	const std::string queue = problem["queue"].text();
	const OptionalText subject = problem["subject"].optional();
	const Remedy *known = std::ranges::find(remedies, problem["code"].view(), &Remedy::code);
	const Remedy remedy = known != std::end(remedies) ? *known : Remedy{"", "Queue", "/queue", ""};
	const Url url(remedy.page, {{remedy.page == std::string_view("/queue") ? "name" : "queue", queue}});

	/* the advice for workers does not suit a handler, nor that for dead jobs a log */
	if (remedy.advice != nullptr && problem["hint"].view().find(" its handler ") == std::string_view::npos &&
		problem["hint"].view().find(" with queen.seek") == std::string_view::npos)
		finding["advice"] = remedy.advice;

	/* A group may be stopped by its own pause, by its queue's, or by both. The queue's page shows which. */
	if (remedy.code == "paused" && problem["consumer_group"].is_null())
		finding["resume"] = request.action("resume", {{"queue", queue}});
	if (url.path != request.url.path || *remedy.ending != '\0')
		finding["remedy"] = {{"label", remedy.label}, {"url", url.text() + remedy.ending}};

	/* The server may know the job, rule or type. Of many failing jobs, the list says more than one does. */
	if (!problem["message_id"].is_null() && (remedy.code == "long_running" || remedy.code.starts_with("cron_")))
		finding["remedy"] = {{"label", "The job"},
							 {"url", Url("/message", {{"queue", queue}, {"id", problem["message_id"].text()}})}};
	else if (subject && remedy.code.starts_with("cron_"))
		finding["remedy"]["url"] = Url("/cron", {{"queue", queue}, {"key", subject}});
	else if (subject && remedy.code == "slow_jobs")
		finding["remedy"]["url"] = Url("/type", {{"queue", queue}, {"name", subject}, {"period", "1d"}});
	if (subject && remedy.code == "cron_paused")
		finding["resume"] = request.action("resume-cron", {{"queue", queue}, {"timer", subject}});
	finding["dismiss"] =
		dismissal_of(request, queue, problem["code"].text(), problem["consumer_group"].optional(), subject);
}

/* Returns the queue and code of a problem for each type that was added. */
std::multiset<Url::Parameter>
add_troubled_types(Data &part, Request &request, const OptionalText &queue)
{
	Connection &db = request.db();
	const Result types =
		queries::job_types(db, {.queue = queue, .only_troubled = true, .max_rows = few_troubled_types});
	std::multiset<Url::Parameter> told;
	std::set<Url::Parameter> dismissed;

	for (const Row problem : types.empty() ? Result() : queries::dismissed_problems(db, queue))
		dismissed.emplace(problem["queue"].text(), problem["code"].text());
	for (const Row type : types)
		if (const Url::Parameter problem = {type["queue"].text(), type["state"].text() + "_jobs"};
			!dismissed.contains(problem))
		{
			part[type["state"].text() + "_types"].add(type_figures(type))["dismiss"] =
				dismissal_of(request, problem.first, problem.second);
			told.insert(problem);
		}
	if (const std::int64_t more = types.empty() ? 0 : types[0]["_total"].integer() - types.size(); more > 0)
		part["more_types"] = {{"count", counted(more, "more type is", "more types are")},
							  {"url", Url("/types", {{"queue", queue}})}};
	return told;
}

} // namespace

std::int64_t
add_findings(Data &part, Request &request, const OptionalText &queue)
{
	const bool wants_all = request.text("problems") == "all";
	const std::multiset<Url::Parameter> told = add_troubled_types(part, request, queue);
	const Result problems = queries::problems(request.db(), queue, wants_all ? most_findings : few_findings);
	const std::int64_t more = problems.empty() ? 0 : problems[0]["total"].integer() - problems.size();
	std::int64_t total = std::ssize(told) + more;

	for (const Row problem : problems)
	{
		if (told.contains({problem["queue"].text(), problem["code"].text()}))
			continue;
		total++;

		const std::string_view severity = problem["severity"].view();
		const bool quotes_errors = std::ranges::count(codes_quoting_errors, problem["code"].view()) > 0;
		Data &finding =
			part["findings"].add({{"severity", severity},
								  {"tone", severity == "notice" ? "info" : severity},
								  {"what", problem["message"]},
								  {"why", request.mask.is_on() && quotes_errors ? Data() : problem["detail"]},
								  {"advice", problem["hint"]}});

		if (std::ranges::count(cluster_codes, problem["code"].view()) > 0)
			finding["remedy"] =
				request.url.path == "/cluster" ? Data() : Data{{"label", "Cluster"}, {"url", Url("/cluster")}};
		else if (problem["code"].view() == "handlers_off" || problem["code"].view() == "handler_waiting")
			finding["remedy"] = {{"label", "Handlers"}, {"url", "/workers#handlers"}};
		else if (!problem["queue"].is_null())
			add_remedy(finding, request, problem);
	}
	part["total"] = total > 0 ? human_count(total) : "";
	if (more > 0)
		part["more"] = {{"count", human_count(more)},
						{"all_url", wants_all ? Data() : Data(request.url.with("problems", "all"))}};
	return total;
}

} // namespace queen::cli::ui
