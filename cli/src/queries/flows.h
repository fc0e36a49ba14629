/*
 * flows.h: a job's steps, the jobs that it is linked to, and the one that holds it up.
 */
#ifndef QUEEN_CLI_QUERIES_FLOWS_H
#define QUEEN_CLI_QUERIES_FLOWS_H

#include "db/connection.h"

namespace queen::cli::queries
{

struct FlowJob
{
	std::string queue; /* empty if it was dropped */
	std::string id;
	std::string state;
	std::string name;

	/* The rest is known only if the job still exists, and the role may read its queue. */
	bool is_visible = false;
	std::string type;
	std::string arguments;
	std::string wait_reason;
	std::string why; /* its error, or what it waits for */
};

/* From a row of queen.job. */
FlowJob flow_job(const Row &job);

/* The options of queen.list_steps. */
struct StepSelection
{
	std::string only;
	int max_rows;
	OptionalText step;
	OptionalText after;
	bool is_brief = true; /* a result is the beginning of its text */
};

/* The columns of queen.list_steps that apply to steps, or to jobs; _after is resume_after. */
Statement select_steps(const Connection &db, const FlowJob &job, const StepSelection &selection);

/* Those rows, for a job that has just been found. */
Result read_steps(Connection &db, const FlowJob &job, const StepSelection &selection);

/* The jobs of such rows, in their order. */
std::vector<FlowJob> linked_jobs(Connection &db, const Result &rows);

/* Of the steps that have jobs, the one that is awaited, or else the last. */
OptionalText current_step(Connection &db, const FlowJob &job);

/*
 * The way to the job that holds this one up, which comes last; empty unless it waits for jobs. A dead one is preferred,
 * then one that is retrying. The search is bounded, so the last may itself wait for jobs.
 */
std::vector<FlowJob> way_to_holdup(Connection &db, const FlowJob &job);

} // namespace queen::cli::queries

#endif
