/*
 * job_figures.cpp: see job_figures.h.
 */
#include "core/job_figures.h"

#include <algorithm>
#include <cstdlib>

namespace queen::core
{

namespace
{

constexpr std::int64_t one_second = 1'000'000;
constexpr std::int64_t one_minute = 60 * one_second;

constexpr std::uint32_t failing_lead = 5;
constexpr std::uint32_t failing_jobs = 3;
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

/* A job that is postponed once, however long, is as good as a scheduled one. */
constexpr std::int64_t after_first_postponement = 2 * one_minute;

/* A failure outweighs nine completions. Between the two leads, chance can neither begin nor end the stretch. */
constexpr std::uint32_t share_of_failure = 9;
constexpr std::uint32_t confirming_share = 75;
constexpr std::uint32_t max_share = 150;
constexpr std::uint32_t confirming_late = 4;

/* A type is slow from eight times its usual time on, until it is below four times. */
constexpr float slow_steps = 12;
constexpr float recovered_steps = 8;
constexpr std::int64_t least_slow_run = 100'000;

/* Fewer runs say little about the next one. */
constexpr std::int64_t runs_for_pace = 30;
constexpr std::int64_t runs_for_limit = 10;

bool
lasts(const Streak &streak, std::int64_t now)
{
	return streak.lead > 0 && now <= streak.until;
}

/* A time without a bad outcome that is too long to be chance, at the pace of this streak. */
std::int64_t
long_pause(const Streak &streak)
{
	return std::max(after_relief, (streak.last - streak.since) / static_cast<std::int64_t>(streak.bad) * 8);
}

void
worsen(Streak &streak, const JobSample &sample, std::int64_t now)
{
	const bool is_first = sample.times <= 1;
	const std::int64_t life = is_first && sample.outcome == JobOutcome::postponed
								  ? after_first_postponement
								  : std::min(sample.delay, longest_retry) + after_retry;

	/* one that has merely lapsed goes on: its jobs may be rare */
	if (streak.lead == 0 || (streak.is_relieved && now - streak.last > long_pause(streak)))
	{
		streak = {};
		streak.since = now;
	}
	streak.since = std::min(streak.since, now);
	streak.last = now;
	streak.until = std::max(streak.until, now + life);
	streak.lead = std::min(streak.lead + 1, max_lead);
	streak.bad++;
	streak.jobs += is_first;
	streak.was_reported |= sample.outcome == JobOutcome::failed;
	streak.withdrawn = 0;
	streak.is_relieved = false;
}

void
relieve(Streak &streak, std::int64_t grace, std::int64_t now)
{
	streak.until = std::min(streak.until, now + grace);
	streak.is_relieved = true;
}

void
improve(Streak &streak, const JobSample &completion, std::int64_t now)
{
	streak.lead--;
	streak.completed++;
	streak.recovered += completion.times > 1;

	const bool is_made_up = streak.recovered >= streak.jobs && streak.last - streak.since < after_relief;

	relieve(streak, is_made_up ? 0 : std::min(long_pause(streak), after_retry), now);
}

void
withdraw(Streak &streak, const JobSample &sample, std::int64_t now)
{
	streak.withdrawn += static_cast<std::uint64_t>(sample.times);
	if (streak.withdrawn * 2 >= streak.lead)
		relieve(streak, after_relief, now);
}

/* At 16 times the mean gap between its failures, one in ten million pauses is chance. */
bool
lasts(const FailureShare &share, std::int64_t now)
{
	return share.lead > 0 &&
		   now - share.last <= std::clamp((share.last - share.since) / static_cast<std::int64_t>(share.failed) * 16,
										  after_relief, after_retry);
}

void
worsen(FailureShare &share, std::int64_t now)
{
	if (share.lead == 0 || (share.is_confirmed ? !lasts(share, now) : now - share.last > after_retry))
		share = {now, now, now + 2 * mishap, 0, 0, 0, 0, false};
	share.last = now;
	share.failed++;
	share.lead = std::min(share.lead + share_of_failure, max_share);
	if (now >= share.next_late && share.late < confirming_late)
	{
		share.late++;
		share.next_late = now + 2 * one_second;
	}
	share.is_confirmed |= share.lead >= confirming_share && share.late == confirming_late;
}

void
improve(FailureShare &share, const JobSample &success)
{
	if (share.lead == 0 || success.times > 1)
		return;
	share.lead--;
	share.completed++;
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
lately(const JobFigures &figures, std::uint32_t JobMinute::*what, std::int64_t now, int minutes = 2)
{
	std::uint64_t sum = 0;

	for (int ago = 0; ago < minutes; ago++)
		sum += figures.minute(ago, now).*what;
	return sum;
}

/* The failure has been added to the streak. */
bool
confirms(const JobFigures &figures, const JobSample &failure, std::int64_t now)
{
	const Streak &streak = figures.failures;
	const bool is_reported = failure.outcome == JobOutcome::failed;
	/* the jobs of one killed worker are noticed one by one, as others find time for them */
	const bool is_left_over =
		failure.outcome == JobOutcome::timed_out && failure.duration > now - streak.since + one_second;
	const bool goes_on = now - streak.since >= mishap && !is_left_over;

	if (streak.jobs >= failing_jobs &&
		((goes_on && failure.times <= 1) ||
		 (is_reported && streak.jobs * 10 >= lately(figures, &JobMinute::completed, now))))
		return true;
	return (is_reported || goes_on) &&
		   streak.bad > lately(figures, &JobMinute::completed, now, JobFigures::kept_minutes);
}

void
add_to_totals(JobTotals &totals, const JobSample &sample)
{
	const std::int64_t duration = std::max<std::int64_t>(sample.duration, 0);

	totals.completed += sample.outcome == JobOutcome::completed;
	totals.failed += sample.outcome >= JobOutcome::failed && sample.outcome <= JobOutcome::rolled_back;
	totals.dead += sample.outcome == JobOutcome::dead;
	if (sample.duration == unknown_duration)
		return;
	if (sample.outcome == JobOutcome::started)
	{
		totals.waits++;
		totals.wait_time += duration;
	}
	else if (sample.outcome == JobOutcome::completed)
	{
		totals.runs++;
		totals.run_time += duration;
		totals.run_steps += static_cast<std::int64_t>(duration_step(duration));
		totals.longest_run = std::max(totals.longest_run, duration);
	}
}

bool
mostly_fails(const JobFigures &figures, std::int64_t patience, std::int64_t now) noexcept
{
	const Streak &streak = figures.failures;

	return lasts(streak, now) && streak.lead >= failing_lead && streak.is_confirmed && now - streak.since >= patience;
}

} // namespace

void
Pace::add(std::int64_t duration, std::int64_t now) noexcept
{
	const auto step = static_cast<float>(duration_step(std::max<std::int64_t>(duration, 0)));

	recent = recent == 0 ? (usual != 0 ? usual : step) : recent + (step - recent) / 16;
	runs++;
	longest_run = std::max(longest_run, duration);
	if (usual == 0 || recent < usual + recovered_steps)
		slow_since = 0;
	else if (slow_since == 0 &&
			 recent >= std::max(usual + slow_steps, static_cast<float>(duration_step(least_slow_run))))
		slow_since = now;
}

/* While it is slow, the past must not catch up with it within hours. */
bool
Pace::wants_past(std::int64_t now) const noexcept
{
	return usual == 0 || std::abs(now - learned_at) >= (slow_since != 0 ? 24 : 1) * 60 * one_minute;
}

void
Pace::learn(const JobTotals &past, std::int64_t now) noexcept
{
	runs = std::max(runs, past.runs);
	if (past.longest_run > 0)
		longest_run = past.longest_run;
	if (past.runs < runs_for_pace)
		return;
	usual = std::max(static_cast<float>(past.run_steps) / static_cast<float>(past.runs), 1.0F);
	learned_at = now;
}

std::int64_t
Pace::overdue_after() const noexcept
{
	return std::max(runs >= runs_for_limit ? least_overdue : unknown_overdue,
					std::min(10 * longest_run, 2 * longest_run + 60 * one_minute));
}

void
JobFigures::add(const JobSample &sample, std::int64_t now) noexcept
{
	add_to_totals(unrecorded, sample);
	if (sample.duration != unknown_duration && sample.outcome <= JobOutcome::failed)
		(sample.outcome == JobOutcome::started ? waits : runs).add(sample.duration);
	switch (sample.outcome)
	{
		case JobOutcome::started:
			break;
		case JobOutcome::completed:
			completed++;
			current_minute(*this, now).completed++;
			last_completed_at = now;
			if (sample.duration != unknown_duration)
				pace.add(sample.duration, now);
			postponements.lead = 0;
			improve(share, sample);
			if (failures.lead > 0)
				improve(failures, sample, now);
			break;
		case JobOutcome::waiting:
			improve(share, sample);
			/* only a job that has failed can recover, or new jobs would hide a step that fails after their wait */
			if (failures.lead > 0 && sample.times > 1)
				improve(failures, sample, now);
			break;
		case JobOutcome::failed:
		case JobOutcome::timed_out:
		case JobOutcome::rolled_back:
			failed++;
			current_minute(*this, now).failed++;
			worsen(failures, sample, now);
			/* retries would count one bad job many times, and timeouts come in batches */
			if (sample.outcome == JobOutcome::failed && sample.times <= 1)
				worsen(share, now);
			failures.is_confirmed = failures.is_confirmed || confirms(*this, sample, now);
			break;
		case JobOutcome::postponed:
			postponed++;
			worsen(postponements, sample, now);
			break;
		case JobOutcome::dead:
			dead++;
			break;
		case JobOutcome::withdrawn:
			withdraw(failures, sample, now);
			withdraw(postponements, sample, now);
			if (failures.withdrawn * 2 >= share.failed)
				share = {};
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
	if (mostly_fails(*this, patience, now) || (fails_often(now) && now - share.since >= patience))
		return JobHealth::failing;
	if (lasts(postponements, now) && postponements.lead >= postponed_lead && now - postponements.since >= 3 * patience)
		return JobHealth::postponed;
	return JobHealth::ok;
}

Streak
JobFigures::trouble(std::int64_t patience, std::int64_t now) const noexcept
{
	if (health(patience, now) != JobHealth::failing)
		return postponements;
	/* near one half, streaks come and go within one stretch of frequent failures; an outage has its own start */
	if (mostly_fails(*this, patience, now) &&
		(!fails_often(now) || failures.since <= share.since || failures.bad / 10 > failures.completed))
		return failures;

	Streak frequent = {};

	frequent.since = share.since;
	frequent.bad = share.failed;
	frequent.completed = share.completed;
	return frequent;
}

bool
JobFigures::fails_often(std::int64_t now) const noexcept
{
	return share.is_confirmed && lasts(share, now);
}

bool
JobFigures::is_slow(std::int64_t patience, std::int64_t now) const noexcept
{
	return pace.slow_since != 0 && now - pace.slow_since >= patience &&
		   now - last_completed_at <= std::max(60 * one_minute, 2 * pace.longest_run);
}

void
QueueFailures::add(const JobFigures &type, std::int64_t now) noexcept
{
	failed += lately(type, &JobMinute::failed, now);
	completed += lately(type, &JobMinute::completed, now);
	if (!lasts(type.failures, now) || !type.failures.was_reported)
		return;
	since = lead == 0 ? type.failures.since : std::min(since, type.failures.since);
	lead += std::min<std::uint64_t>(type.failures.lead, type.failures.jobs);
}

bool
QueueFailures::is_failing(std::int64_t patience, std::int64_t now) const noexcept
{
	return lead >= failing_queue_lead && failed >= completed + failing_queue_lead && now - since >= patience;
}

} // namespace queen::core
