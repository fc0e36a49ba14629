/*
 * job_types.h: the types and arguments of jobs, the statistics of types, and the causes of retries.
 */
#ifndef QUEEN_CLI_QUERIES_JOB_TYPES_H
#define QUEEN_CLI_QUERIES_JOB_TYPES_H

#include "db/connection.h"

namespace queen::cli::queries
{

/* As a filter, it selects the jobs without a type. */
inline constexpr const char *no_type = "(none)";

/* As a cause, it selects the jobs whose last attempt has failed. */
inline constexpr const char *any_cause = "(any)";

/* Where a job can be after a failed attempt: waiting for its retry, given a later time, due, or in its next attempt. */
inline constexpr const char *retried_states = "retrying, scheduled, ready, running";

/* These three are over the columns message, payload and headers. */
inline constexpr Sql job_type = "queen.job_type(message::jsonb, headers, CASE WHEN payload IS NOT NULL "
								"THEN jsonb_build_object('payload', encode(substr(payload, 1, 300), 'base64')) END)";

/* "… AS type, … AS _arguments": the beginning of the arguments in JSON, or of the payload after "bytes: ". */
Statement brief_content(const Connection &db);

/* "… AS type, … AS arguments", for scripts. The arguments are null where they would repeat the message. */
Statement full_content();

struct TypeSelection
{
	OptionalText queue = {};
	OptionalText type = {};
	OptionalText search = {};		  /* a part of the name of the type or its queue */
	std::string order_by = "trouble"; /* or name, completed, failed, wait, run */
	bool only_troubled = false;
	std::int64_t max_rows = 100;
	std::int64_t offset = 0;
};

/*
 * The columns of pg_stat_queen_job_types without tenant, and in _total the number of selected rows. Those of a cluster
 * are summed, with the worst state and percentiles of any node.
 */
Result job_types(Connection &db, const TypeSelection &selection);

/* queue, and queen.list_job_causes without resume_after. A null cause is the rest; a null count, stopping early. */
Result job_causes(Connection &db, const std::string &queue, const std::string &states, const OptionalText &type,
				  std::int64_t max_rows, std::int64_t max_examined);

} // namespace queen::cli::queries

#endif
