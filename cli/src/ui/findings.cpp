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
constexpr int few_troubled_types = 5; /* besides those */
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

constexpr std::string_view codes_quoting_errors[] = {"failing_jobs",	   "postponed_jobs",  "jobs_keep_failing",
													 "blocked_partitions", "cron_run_failed", "capture_resend"};

constexpr std::string_view cluster_codes[] = {"node_away",	"node_refused",	  "map_incomplete",
											  "move_stuck", "outbox_failing", "outbox_slow"};

/* The link that dismisses or restores just this problem. */
Data
link_for(Request &request, const char *action, Row problem)
{
	if (problem["_id"].is_null())
		return {};
	return request.action(
		action,
		{{"queue", problem["queue"].text()}, {"code", problem["code"].text()}, {"problem", problem["_id"].text()}});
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
}

Data
finding_of(Request &request, Row problem)
{
	const std::string_view severity = problem["severity"].view();
	const std::string_view code = problem["code"].view();
	const bool quotes_errors = std::ranges::count(codes_quoting_errors, code) > 0;
	Data finding = {{"severity", severity},
					{"tone", severity == "notice" ? "info" : severity},
					{"what", problem["message"]},
					{"why", request.mask.is_on() && quotes_errors ? Data() : problem["detail"]},
					{"advice", problem["hint"]}};

	if (std::ranges::count(cluster_codes, code) > 0)
		finding["remedy"] =
			request.url.path == "/cluster" ? Data() : Data{{"label", "Cluster"}, {"url", Url("/cluster")}};
	else if (code == "handlers_off" || code == "handler_waiting")
		finding["remedy"] = {{"label", "Handlers"}, {"url", "/workers#handlers"}};
	else if (!problem["queue"].is_null())
		add_remedy(finding, request, problem);
	return finding;
}

bool
is_of_type(Row problem)
{
	return !problem["subject"].is_null() &&
		   (problem["code"].view() == "failing_jobs" || problem["code"].view() == "postponed_jobs");
}

/* The figures of a type say more than its problem, unless it has just recovered. */
Data
finding_of_type(Request &request, Row problem, const Result &types)
{
	for (const Row type : types)
		if (type["queue"].view() == problem["queue"].view() && type["type"].view() == problem["subject"].view())
			return {{"of_type", type_figures(type)}};
	return finding_of(request, problem);
}

/* Returns how many of the rows it has shown. */
std::int64_t
add_open(Data &part, Request &request, const OptionalText &queue, const Result &problems, int most_others)
{
	std::optional<Result> types;
	std::set<std::string> told_types; /* each node of a cluster has its own problem of a type */
	std::int64_t shown = 0;

	for (const Row problem : problems)
	{
		if (problem["dismissed"].boolean() || (!is_of_type(problem) && most_others-- == 0))
			break;
		shown++;
		if (is_of_type(problem) && !told_types.insert(problem["_id"].text()).second)
			continue;
		if (is_of_type(problem) && !types)
			types =
				queries::job_types(request.db(), {.queue = queue, .only_troubled = true, .max_rows = most_findings});
		part["findings"].add(is_of_type(problem) ? finding_of_type(request, problem, *types)
												 : finding_of(request, problem))["dismiss"] =
			link_for(request, "dismiss", problem);
	}
	return shown;
}

/* Returns their number. */
std::int64_t
add_dismissed(Data &part, Request &request, const OptionalText &queue)
{
	const bool is_listed = request.text("dismissed") == "all";
	const Result problems =
		queries::problems(request.db(), queue, is_listed ? most_findings : 1, queries::dismissed_problems);

	if (problems.empty())
		return 0;

	const std::int64_t total = problems[0]["total"].integer();
	Data &list = part["dismissed"] = {{"count", counted(total, "dismissed problem")},
									  {"is_listed", is_listed},
									  {"toggle", request.url.with("dismissed", is_listed ? OptionalText() : "all")}};

	for (const Row problem : is_listed ? problems : Result())
		list["rows"].add(finding_of(request, problem))["restore"] = link_for(request, "restore", problem);
	if (is_listed && total > problems.size())
		list["left_out"] = human_count(total - problems.size());
	return total;
}

} // namespace

bool
add_findings(Data &part, Request &request, const OptionalText &queue)
{
	const bool wants_all = request.text("problems") == "all";
	/* one statement tells that there is nothing, whatever is dismissed or restored meanwhile */
	const Result problems = queries::problems(
		request.db(), queue, wants_all ? most_findings : few_findings + few_troubled_types, queries::all_problems);

	if (problems.empty())
		return false;

	const std::int64_t shown = add_open(part, request, queue, problems, wants_all ? most_findings : few_findings);
	const std::int64_t total = problems[0]["total"].integer();
	const bool has_no_dismissed = total == problems.size() && !problems[problems.size() - 1]["dismissed"].boolean();
	const std::int64_t open = std::max(shown, total - (has_no_dismissed ? 0 : add_dismissed(part, request, queue)));

	part["total"] = human_count(open);
	part["has_open"] = open > 0;
	if (open > shown)
		part["more"] = {{"count", human_count(open - shown)},
						{"all_url", wants_all ? Data() : Data(request.url.with("problems", "all"))}};
	return true;
}

} // namespace queen::cli::ui
