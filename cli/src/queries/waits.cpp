/*
 * waits.cpp: "why is this not running?", in words. See waits.h.
 */
#include "queries/waits.h"

#include <fmt/format.h>

#include <algorithm>
#include <map>

#include "output/units.h"
#include "output/values.h"

namespace queen::cli::queries
{

namespace
{

/*
 * Over the columns state, started_at and headers of a job: a row of amount, percent, text and age, if it has reported
 * progress. A sender can put anything into the header.
 */
constexpr Sql job_progress =
	"(SELECT concat_ws(' of ', rtrim(to_char(done, digits), '.'), "
	"CASE WHEN done >= 0 AND total > 0 THEN rtrim(to_char(total, digits), '.') END) AS amount, "
	"CASE WHEN done >= 0 AND total > 0 THEN least(floor(done * 100 / total), 100) END AS percent, "
	"left(p ->> 'text', 200) AS text, greatest(extract(epoch FROM now()) - at / 1000, 0) AS age "
	"FROM jsonb_extract_path(headers, 'queen_progress') p, LATERAL (SELECT max(n) FILTER (WHERE k = 'done'), "
	"max(n) FILTER (WHERE k = 'total'), max(n) FILTER (WHERE k = 'at'), 'FM9,999,999,999,999,999,990.99' "
	"FROM unnest('{done,total,at}'::text[]) k, LATERAL (SELECT round(v::numeric, 2) FROM jsonb_path_query(p -> k, "
	"'strict $ ? (@ >= 0 && @ <= 1e18)') v) x (n)) f (done, total, at, digits) "
	"WHERE at >= CASE state WHEN 'running' THEN extract(epoch FROM started_at) * 1000 - 1 ELSE 0 END) progress";

/* By wait_reason. The server has the sentence for why; a reason of a later version goes without advice. */
const std::map<std::string_view, Explanation> &
advice_for_waits()
{
	constexpr const char *raise = "Raise that limit, or wait.";
	constexpr const char *raise_for_key = "Raise the limit for this key, or wait.";
	constexpr const char *more_workers = "If the line moves too slowly, add workers.";
	static const std::map<std::string_view, Explanation> advice = {
		{"scheduled", {"", "Wait, or run it now.", Remedy::run}},
		{"postponed", {"", "Wait, or run it now.", Remedy::run}},
		{"retry_delay", {"", "If the cause of the error is gone, you can run it now.", Remedy::run}},
		{"needs_dead_job", {"", "", Remedy::none, true}},
		{"signal", {"", "The application sends it, with queen.signal_job."}},
		{"sleep", {"", "Wait, or run it now, which ends the sleep.", Remedy::run}},
		{"no_timer_worker", {"", "Check that the background workers are running.", Remedy::see_status, true}},
		{"timer_failed", {"", "Remove the cause of its error.", Remedy::none, true}},
		{"open_transaction", {"", "Wait for that transaction, or end its session.", Remedy::see_workers}},
		{"paused", {"", "Resume the queue.", Remedy::resume, true}},
		{"max_in_flight", {"", raise, Remedy::raise_limit}},
		{"rate_limit", {"", raise, Remedy::raise_limit}},
		{"max_in_flight_per_key", {"", raise_for_key, Remedy::raise_key_limit}},
		{"rate_limit_per_key", {"", raise_for_key, Remedy::raise_key_limit}},
		{"no_consumer", {"", "Start a worker for the queue.", Remedy::see_workers, true}},
		{"handler_blocked", {"", "Repair that. The job uses no attempt meanwhile.", Remedy::see_status, true}},
		{"handlers_off", {"", "Let handlers run again.", Remedy::see_status, true}},
		{"handler_waiting", {"", "Handlers take turns. If this lasts, give them more processes.", Remedy::see_status}},
		{"higher_priority", {"", more_workers, Remedy::see_workers}},
		{"in_line", {"", more_workers, Remedy::see_workers}},
		{"session_ended", {"", "If its worker has died, it is delivered again after that.", Remedy::see_workers}}};

	return advice;
}

Explanation
explain_wait(const Row &job)
{
	const auto found = advice_for_waits().find(job["wait_reason"].view());
	Explanation explanation = found != advice_for_waits().end() ? found->second : Explanation();
	const double age = job["wait_until"].is_null() ? 0 : seconds_since(job["wait_until"].view());

	explanation.why = job["wait_detail"].text();
	if (age <= -1)
		explanation.why += fmt::format(" The wait ends {}.", human_age(age));
	return explanation;
}

} // namespace

Explanation
explain_job(const Row &job)
{
	const std::string_view state = job["state"].view();
	const std::string took =
		job["duration"].is_null() ? "" : human_duration(std::max(0.0, seconds_of(job["duration"].view())));

	if (!job["wait_reason"].is_null())
		return explain_wait(job);
	if (state == "running")
		return {took.empty() ? "It is running." : "It has been running for " + took + "."};
	if (state == "dead")
		return {job["attempts"].integer() == 0
					? "It became a dead letter without being tried."
					: "It became a dead letter after " + counted(job["attempts"].integer(), "attempt") + ".",
				"Remove the cause of its error, or correct the message, and run it again.", Remedy::run, true};
	if (state == "completed")
		return {took.empty() ? "It has been completed." : "It has been completed, which took " + took + "."};
	if (state == "expired")
		return {"Its time to live ended before it was completed."};
	if (state == "replaced")
		return {"A later job with the same dedup_key has replaced it."};
	return {fmt::format("It has been {}.", state)};
}

std::string
explain_standing(const Row &standing)
{
	const std::string_view state = standing["state"].view();
	const std::int64_t ahead = standing["ahead"].integer();

	if (state == "done")
		return "The group has completed it, or has started after it.";
	if (state == "dead")
		return "It became a dead letter after " + counted(standing["attempts"].integer(), "attempt") + ".";
	if (state == "retrying")
		return "It has failed, and its partition waits for the retry.";
	if (state == "blocked")
		return "An earlier message of its partition has failed, and waits for a retry.";
	if (state == "paused")
		return "Deliveries are paused.";
	if (state == "leased")
		return ahead == 0 ? "A consumer is working on it." : "A consumer is working on its partition.";
	return ahead == 0 ? "It is the next of its partition."
					  : "It waits for " + counted(ahead, "earlier message") + " of its partition.";
}

std::optional<JobProgress>
progress_of(Connection &db, const Row &job)
{
	if (job["state"].view() == "completed" || job["headers"].view().find("\"queen_progress\"") == std::string::npos)
		return std::nullopt;

	/* The row's headers may be masked. */
	const Result found = db.run("SELECT progress.* FROM queen.get_job($1, $2), LATERAL $3", job["queue"].text(),
								job["message_id"].text(), job_progress);

	if (found.empty())
		return std::nullopt;
	return JobProgress{found[0]["amount"].text(), found[0]["percent"].text(), found[0]["text"].text(),
					   found[0]["age"].number()};
}

Statement
running_progress()
{
	return Statement("CASE state WHEN 'running' THEN (SELECT ARRAY[nullif(amount, ''), text] FROM $1) END",
					 job_progress);
}

} // namespace queen::cli::queries
