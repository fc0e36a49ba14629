/*
 * job_figures.cpp: see job_figures.h.
 */
#include "core/job_figures.h"

#include <algorithm>

namespace queen::core
{

namespace
{

constexpr std::int64_t one_second = 1'000'000;
constexpr std::int64_t one_minute = 60 * one_second;

constexpr std::uint32_t failing_lead = 5;
constexpr std::uint32_t failing_queue_lead = 10;
constexpr std::uint32_t postponed_lead = 10;

/* So many completions end any streak, however long it was. */
constexpr std::uint32_t max_lead = 500;

/* Failures that are closer together may be one killed worker, or the slowest jobs of a batch. */
constexpr std::int64_t mishap = 10 * one_second;

/* How long a streak outlasts the time of its last retry, and a job that has ended well. */
constexpr std::int64_t after_retry = 15 * one_minute;
constexpr std::int64_t after_relief = 30 * one_second;
constexpr std::int64_t longest_retry = one_minute * 60 * 24;

bool
lasts(const Streak &streak, std::int64_t now)
{
	return streak.lead > 0 && now <= streak.until;
}

void
worsen(Streak &streak, std::int64_t delay, std::int64_t now)
{
	/* one that has merely lapsed goes on: its jobs may be rare */
	if (streak.lead == 0 || (streak.is_relieved && !lasts(streak, now)))
	{
		streak = {};
		streak.since = now;
	}
	streak.since = std::min(streak.since, now);
	streak.until = std::max(streak.until, now + std::min(delay, longest_retry) + after_retry);
	streak.lead = std::min(streak.lead + 1, max_lead);
	streak.bad++;
	streak.is_relieved = false;
	streak.is_confirmed |= now - streak.since >= mishap;
}

void
relieve(Streak &streak, std::int64_t now)
{
	streak.until = std::min(streak.until, now + after_relief);
	streak.is_relieved = true;
}

JobMinute &
current_minute(JobFigures &figures, std::int64_t now)
{
	constexpr std::int64_t kept = JobFigures::kept_minutes;
	const std::int64_t passed = now / one_minute - figures.last_minute;

	for (std::int64_t i = 0; i < std::min(passed, kept); i++)
		figures.minutes[++figures.minutes_turned % kept] = {};
	/* a caller may have read the clock just before another one; more than that is a clock that was set back */
	if (passed != -1)
		figures.last_minute += passed;
	return figures.minutes[figures.minutes_turned % kept];
}

std::uint64_t
lately(const JobFigures &figures, std::uint32_t JobMinute::*what, std::int64_t now)
{
	return std::uint64_t{figures.minute(0, now).*what} + figures.minute(1, now).*what;
}

} // namespace

void
JobFigures::add(const JobSample &sample, std::int64_t now) noexcept
{
	if (sample.duration != unknown_duration)
		(sample.outcome == JobOutcome::started ? waits : runs).add(sample.duration);
	switch (sample.outcome)
	{
		case JobOutcome::started:
			break;
		case JobOutcome::completed:
			completed++;
			current_minute(*this, now).completed++;
			last_completed_at = now;
			postponements.lead = 0;
			failures.lead -= failures.lead > 0;
			failures.completed++;
			relieve(failures, now);
			break;
		case JobOutcome::failed:
		case JobOutcome::timed_out:
		case JobOutcome::rolled_back:
			failed++;
			current_minute(*this, now).failed++;
			worsen(failures, sample.delay, now);
			failures.is_confirmed |=
				sample.outcome == JobOutcome::failed && failures.bad * 10 >= lately(*this, &JobMinute::completed, now);
			break;
		case JobOutcome::postponed:
			postponed++;
			worsen(postponements, sample.delay, now);
			break;
		case JobOutcome::dead:
			dead++;
			break;
		case JobOutcome::cancelled:
			relieve(failures, now);
			relieve(postponements, now);
			break;
	}
}

JobMinute
JobFigures::minute(int ago, std::int64_t now) const noexcept
{
	const std::int64_t back = ago - std::max<std::int64_t>(now / one_minute - last_minute, 0);

	return back < 0 ? JobMinute{} : minutes[(minutes_turned + kept_minutes - back) % kept_minutes];
}

JobHealth
JobFigures::health(std::int64_t patience, std::int64_t now) const noexcept
{
	if (lasts(failures, now) && failures.lead >= failing_lead && failures.is_confirmed &&
		now - failures.since >= patience)
		return JobHealth::failing;
	if (lasts(postponements, now) && postponements.lead >= postponed_lead && now - postponements.since >= 3 * patience)
		return JobHealth::postponed;
	return JobHealth::ok;
}

void
QueueFailures::add(const JobFigures &type, std::int64_t now) noexcept
{
	failed += lately(type, &JobMinute::failed, now);
	completed += lately(type, &JobMinute::completed, now);
	if (!lasts(type.failures, now) || !type.failures.is_confirmed)
		return;
	since = lead == 0 ? type.failures.since : std::min(since, type.failures.since);
	lead += type.failures.lead;
}

bool
QueueFailures::is_failing(std::int64_t patience, std::int64_t now) const noexcept
{
	return lead >= failing_queue_lead && failed >= completed + failing_queue_lead && now - since >= patience;
}

} // namespace queen::core
