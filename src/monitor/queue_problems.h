/*
 * queue_problems.h: what is wrong with queues, by the last collection and the consumers of this moment.
 */
#ifndef QUEEN_MONITOR_QUEUE_PROBLEMS_H
#define QUEEN_MONITOR_QUEUE_PROBLEMS_H

#include "server/memory/containers.h"

namespace queen
{

enum class Severity : uint8
{
	critical,
	warning,
	notice,
};

/* A row of queen.list_problems. */
struct Problem
{
	Severity severity;
	const char *code;
	const char *message;
	const char *detail;
	const char *hint;
	TimestampTz since;		 /* 0: unknown */
	const pg_uuid_t *tenant; /* these three are null where they do not apply */
	const char *queue;
	const char *group;
};

/*
 * Add the worst max_rows problems of the queues that the caller of fcinfo may see, the worst first, and return how many
 * there are. A null tenant and a queue_id of 0 mean all. Raises.
 */
int64 queue_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, int64 max_rows,
						  LocalArray<Problem> *problems);

/* "1 job", "12,345 jobs" */
const char *counted(int64 count, const char *noun);

/* A duration as a sentence has it: "12 minutes". */
const char *duration_in_words(int64 microseconds);

/* Where the errors of a queue's retrying jobs are. */
const char *hint_for_retrying(const char *queue);

} // namespace queen

#endif
