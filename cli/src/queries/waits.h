/*
 * waits.h: "why is this not running?", in words.
 */
#ifndef QUEEN_CLI_QUERIES_WAITS_H
#define QUEEN_CLI_QUERIES_WAITS_H

#include "db/result.h"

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

} // namespace queen::cli::queries

#endif
