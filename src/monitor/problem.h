/*
 * problem.h: a row of queen.list_problems, and the words that its texts share. All functions raise.
 */
#ifndef QUEEN_MONITOR_PROBLEM_H
#define QUEEN_MONITOR_PROBLEM_H

#include "core/types.h"
#include "server/memory/containers.h"
#include "server/tables/relations.h"
#include "workqueue/stats/cause_set.h"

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
	const char *subject;	/* a job type (empty: jobs without one), cron rule or captured table */
	core::Uuid message_id;	/* of a job that shows the cause; nil: none */
	TimestampTz renewed_at; /* when its latest cause arose, if that was after since */
	TimestampTz seen_at;	/* as of when it is described; 0: now */
	int64 extent;			/* the number of its causes, if their times do not tell new ones */
	CauseSet causes;
	bool is_dismissed;
};

/* The same for errors with the same cause (core/error_cause.h) and job type. Null counts as an empty error. */
uint32 hash_of_error(const char *error);
uint32 hash_of_error(TupleTableSlot *slot, int column, Name type = {});

/* Finding an error's cause takes time, so a collection does it for only so many jobs, partitions or timers of a queue. */
inline constexpr int64 max_errors_read = 1000;
inline constexpr uint32 unread_error = 1;

/* "1 job", "12,345 jobs" */
const char *counted(int64 count, const char *noun);

/* A duration as a sentence has it: "12 minutes". */
const char *duration_in_words(int64 microseconds);

/* A sentence to append, or nothing for an error that is null or empty. It leaves out a stack trace. */
const char *error_remark(const char *error);

/* Where the errors of a queue's retrying or postponed jobs are. */
const char *hint_for_retrying(const char *queue);
const char *hint_for_postponed(const char *queue);

/* Begin a search for problems, in which the next three wait for half a second in all. Outside of one, they never wait. */
void search_begin();

/* Lock a relation, or tables and their indexes, for reading. A lock may be the very problem that the caller seeks. */
bool try_to_lock(Oid relation);
bool try_to_read(std::initializer_list<Table> tables);

/* The same for the tables of a JobFinder. */
bool try_to_read_jobs();

/* The reason is a constant sentence. */
void search_note_gap(const char *reason);

/* Returns why the search may have missed problems, or null. */
const char *search_end();

} // namespace queen

#endif
