/*
 * waits.h: "why is this not running?", in words.
 */
#ifndef QUEEN_CLI_QUERIES_WAITS_H
#define QUEEN_CLI_QUERIES_WAITS_H

#include "db/connection.h"

namespace queen::cli::queries
{

/* What would end the wait. */
enum class Remedy
{
	none,
	run,
	resume,
	raise_limit,	 /* the option that wait_reason names */
	raise_key_limit, /* the same, for the job's key */
	see_workers,
	see_status,
};

struct Explanation
{
	std::string why;
	std::string advice; /* may be empty */
	Remedy remedy = Remedy::none;
	bool is_trouble = false; /* it will not get better by waiting */
};

/* For a row of queen.job. */
Explanation explain_job(const Row &job);

/* For a row of standings_of. */
std::string explain_standing(const Row &standing);

/* Over the columns of queen.job: an array of the amount and the text that a running job has reported, or null. */
Statement running_progress();

/* What a job has last said of itself. */
struct JobProgress
{
	std::string amount;	 /* "40 of 100", "40" or empty */
	std::string percent; /* a whole number, or empty without a total */
	std::string text;
	double age;
};

/* Nothing for a job that has completed, or whose running attempt has reported none. */
std::optional<JobProgress> progress_of(Connection &db, const Row &job);

} // namespace queen::cli::queries

#endif
