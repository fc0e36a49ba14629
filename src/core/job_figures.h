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
	waiting,   /* it has come to a wait for a step */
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

/* A stretch of time in which more than a tenth of the first attempts have failed. */
struct FailureShare
{
	std::int64_t since;
	std::int64_t last;		/* failure */
	std::int64_t next_late; /* a failure from then on is not of the same mishap as those before */
	std::uint64_t failed;
	std::uint64_t completed;
	std::uint32_t lead; /* 0: there is no such stretch */
	std::uint32_t late; /* such failures */
	bool is_confirmed;
};

struct JobMinute
{
	std::uint32_t completed;
	std::uint32_t failed;
};

/* What the history has yet to record. Runs are those that completed. */
struct JobTotals
{
	std::int64_t completed;
	std::int64_t failed;
	std::int64_t dead;
	std::int64_t waits;
	std::int64_t wait_time;
	std::int64_t runs;
	std::int64_t run_time;
	std::int64_t run_steps; /* the sum of their duration_step */
	std::int64_t longest_run;

	bool operator==(const JobTotals &) const = default;
};

/* How long jobs take to complete, in units of duration_step. A mean of logarithms is not moved by a few long runs. */
struct Pace
{
	float recent;			 /* of about the last 16 */
	float usual;			 /* as the history has it; 0: unknown */
	std::int64_t learned_at; /* when usual was set */
	std::int64_t slow_since; /* 0: it is not slow */
	std::int64_t runs;		 /* these two include the history */
	std::int64_t longest_run;

	void add(std::int64_t duration, std::int64_t now) noexcept;

	/* Is it time to compare it with its past again? */
	bool wants_past(std::int64_t now) const noexcept;
	void learn(const JobTotals &past, std::int64_t now) noexcept;

	/* A run that takes longer than this has probably hung. */
	std::int64_t overdue_after() const noexcept;
};

/* The least results of overdue_after, for a type with enough runs and for another. */
inline constexpr std::int64_t least_overdue = 120'000'000;
inline constexpr std::int64_t unknown_overdue = 21'600'000'000;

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
	FailureShare share;
	Durations waits;
	Durations runs;
	std::int64_t last_minute;
	std::int64_t minutes_turned; /* minutes[minutes_turned % kept_minutes] is the last one */
	JobMinute minutes[kept_minutes];
	JobTotals unrecorded;
	Pace pace;

	void add(const JobSample &sample, std::int64_t now) noexcept;

	/* The current minute is 0 ago. */
	JobMinute minute(int ago, std::int64_t now) const noexcept;

	/* patience is how long failures must have led. */
	JobHealth health(std::int64_t patience, std::int64_t now) const noexcept;

	/* The failures or postponements that make it unhealthy. */
	Streak trouble(std::int64_t patience, std::int64_t now) const noexcept;

	/* Do too many fail, even if most succeed? */
	bool fails_often(std::int64_t now) const noexcept;

	/* Have its jobs been taking far longer than they used to, for that long? */
	bool is_slow(std::int64_t patience, std::int64_t now) const noexcept;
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
