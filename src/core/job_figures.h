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
	withdrawn, /* cancelled, replaced, erased, expired or discarded after it was tried */
};

inline constexpr std::int64_t unknown_duration = INT64_MIN;

struct JobSample
{
	JobOutcome outcome;
	/* the job's attempts so far, with this one; its postponements for postponed; both for withdrawn */
	std::int32_t times = 1;
	std::int64_t duration = unknown_duration; /* of the wait for started, and otherwise since the delivery */
	std::int64_t delay = 0;					  /* until the job's next attempt */
};

/* A stretch of time in which bad outcomes have led the completions. */
struct Streak
{
	std::int64_t since;
	std::int64_t last;	/* bad outcome */
	std::int64_t until; /* it lapses then, unless there is another */
	std::uint64_t bad;
	std::uint64_t jobs; /* whose first bad outcome is among those */
	std::uint64_t completed;
	std::uint64_t recovered; /* completed, but not at the first attempt */
	std::uint64_t withdrawn; /* the bad outcomes of the jobs that were withdrawn since the last one */
	std::uint32_t lead;		 /* 0: there is no streak */
	bool was_reported;		 /* by a worker, at least once */
	bool is_confirmed;		 /* it is more than one mishap, or one bad job */
	bool is_relieved;		 /* since the last bad outcome, a job was completed, or most were withdrawn */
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
	std::uint64_t lead;	  /* in jobs, not attempts */
	std::uint64_t failed; /* these two in the current minute and the one before */
	std::uint64_t completed;

	void add(const JobFigures &type, std::int64_t now) noexcept;
	bool is_failing(std::int64_t patience, std::int64_t now) const noexcept;
};

} // namespace queen::core

#endif
