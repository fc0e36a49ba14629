/*
 * problem.h: a row of queen.list_problems, and the words that its texts share. All functions raise.
 */
#ifndef QUEEN_MONITOR_PROBLEM_H
#define QUEEN_MONITOR_PROBLEM_H

#include "core/types.h"
#include "server/memory/containers.h"
#include "server/tables/relations.h"

namespace queen
{

enum class Severity : uint8
{
	critical,
	warning,
	notice,
};

struct Problem
{
	Severity severity;
	const char *code;
	const char *message;
	const char *detail;
	const char *hint;
	TimestampTz since;		 /* 0: unknown */
	const pg_uuid_t *tenant; /* these four are null where they do not apply */
	const char *queue;
	const char *group;
	const char *subject;	/* a job type or cron rule */
	core::Uuid message_id;	/* of a job that shows the cause; nil: none */
	TimestampTz renewed_at; /* when its latest cause arose, if that was after since */
	TimestampTz seen_at;	/* as of when it is described; 0: now */
	int64 extent;			/* the number of its causes, if their times do not tell new ones */
};

/* "1 job", "12,345 jobs" */
const char *counted(int64 count, const char *noun);

/* A duration as a sentence has it: "12 minutes". */
const char *duration_in_words(int64 microseconds);

/* A sentence to append, or nothing for an error that is null or empty. It leaves out a stack trace. */
const char *error_remark(const char *error);

/* Where the errors of a queue's retrying or postponed jobs are. */
const char *hint_for_retrying(const char *queue);
const char *hint_for_postponed(const char *queue);

/* Lock tables and their indexes for reading, without waiting: a lock may be the very problem that the caller seeks. */
bool try_to_read(std::initializer_list<Table> tables);

/* The same for the tables of a JobFinder. */
bool try_to_read_jobs();

} // namespace queen

#endif
