/*
 * job_figures.h: what has happened to the jobs of one type, and whether that is a problem.
 * src/workqueue/stats/README.md explains the rules. Times are microseconds of the caller's clock, and never 0.
 */
#ifndef QUEEN_CORE_JOB_FIGURES_H
#define QUEEN_CORE_JOB_FIGURES_H

#include "core/durations.h"

namespace queen::core
{

enum class JobOutcome : std::uint8_t
{
	started,
	completed,
	failed,	   /* as its worker has reported */
	timed_out, /* this and the next one are failures that nobody has reported */
	rolled_back,
	postponed,
	dead,
	cancelled,
};

inline constexpr std::int64_t unknown_duration = INT64_MIN;

struct JobSample
{
	JobOutcome outcome;
	std::int64_t duration = unknown_duration; /* of the wait for started, and otherwise of the attempt */
	std::int64_t delay = 0;					  /* until the job's next attempt */
};

/* A stretch of time in which bad outcomes have led the completions. */
struct Streak
{
	std::int64_t since;
	std::int64_t until; /* it lapses then, unless there is another bad outcome */
	std::uint64_t bad;
	std::uint64_t completed;
	std::uint32_t lead; /* 0: there is no streak */
	bool is_confirmed;	/* it is more than one mishap */
	bool is_relieved;	/* a job has ended well since the last bad outcome */
};

struct JobMinute
{
	std::uint32_t completed;
	std::uint32_t failed;
};

enum class JobHealth
{
	ok,
	failing,
	postponed,
};

/* All zero is empty. */
struct JobFigures
{
	static constexpr int kept_minutes = 60;

	std::uint64_t completed;
	std::uint64_t failed;
	std::uint64_t dead;
	std::uint64_t postponed;
	std::int64_t last_completed_at;
	Streak failures;
	Streak postponements;
	Durations waits;
	Durations runs;
	std::int64_t last_minute;
	std::int64_t minutes_turned; /* minutes[minutes_turned % kept_minutes] is the last one */
	JobMinute minutes[kept_minutes];

	void add(const JobSample &sample, std::int64_t now) noexcept;

	/* The current minute is 0 ago. */
	JobMinute minute(int ago, std::int64_t now) const noexcept;

	/* patience is how long failures must have led. */
	JobHealth health(std::int64_t patience, std::int64_t now) const noexcept;
};

/* The types of a queue together. Each may have too few failures to count as failing, although most jobs fail. */
struct QueueFailures
{
	std::int64_t since;
	std::uint64_t lead;
	std::uint64_t failed; /* these two in the current minute and the one before */
	std::uint64_t completed;

	void add(const JobFigures &type, std::int64_t now) noexcept;
	bool is_failing(std::int64_t patience, std::int64_t now) const noexcept;
};

} // namespace queen::core

#endif
