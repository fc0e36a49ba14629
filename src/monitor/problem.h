/*
 * problem.h: a row of queen.list_problems, and the words that its texts share. All functions raise.
 */
#ifndef QUEEN_MONITOR_PROBLEM_H
#define QUEEN_MONITOR_PROBLEM_H

#include "core/types.h"
#include "queue/queues.h"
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
	const char *subject;	/* a job type (empty: jobs without one), cron rule or captured table */
	core::Uuid message_id;	/* of a job that shows the cause; nil: none */
	TimestampTz renewed_at; /* when its latest cause arose, if that was after since */
	TimestampTz seen_at;	/* as of when it is described; 0: now */
	int64 extent;			/* the number of its causes, if their times do not tell new ones */
	uint64 errors;			/* see error_bits */
	uint64 earlier_errors;	/* those before, and when they last occurred */
	TimestampTz earlier_at;
	bool is_dismissed;
};

/*
 * A set of errors is a Bloom filter of 64 bits. These return the bits of one error, or 0 for none. Errors with the same cause
 * (core/error_cause.h) and job type have the same bits.
 */
uint64 error_bits(const char *error, Name type = {});
uint64 error_bits(TupleTableSlot *slot, int column, Name type = {});
uint64 cause_bits(uint32 hash_of_cause, Name type = {});

/* Finding an error's cause takes time, so a collection does it for only so many jobs, partitions or timers of a queue. */
inline constexpr int64 max_errors_read = 1000;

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

/* Has one of those two failed since the last call of this? */
bool has_met_lock();

} // namespace queen

#endif
