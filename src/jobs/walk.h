/*
 * walk.h: the jobs of a queue, one after another, in the order of README.md.
 *
 * All functions raise. They lock only tables, and keep no memory for a job that they have passed.
 */
#ifndef QUEEN_JOBS_WALK_H
#define QUEEN_JOBS_WALK_H

#include "jobs/reader.h"
#include "message/filter.h"
#include "message/paging.h"

namespace queen
{

/* A set of states. */
using JobStates = uint32;

constexpr JobStates
state_bit(JobState state)
{
	return (JobStates) 1 << (int) state;
}

inline constexpr JobStates all_job_states = ((JobStates) 1 << job_state_count) - 1;
inline constexpr JobStates unfinished_states = state_bit(JobState::completed) - 1;

/* The states of messages that await their cleanup. */
inline constexpr JobStates pending_ends = state_bit(JobState::dead) | state_bit(JobState::cancelled) |
										  state_bit(JobState::expired) | state_bit(JobState::replaced);

/* Which jobs are wanted. */
struct JobChoice
{
	JobStates states = all_job_states;
	int16 priority; /* 0: any */
	Filter filter;
	const text *error; /* a part of the last error; null: any */
	bool is_by_state;  /* states leaves out unfinished jobs, though a caller may walk more */
	bool oldest_first; /* among those that have ended */
	bool may_skip; /* start at the marks if many dead entries lie below them, and miss jobs that others have locked */
};

/* The last row that a walk has examined. Users can pass any numbers. */
struct WalkPosition
{
	int64 stretch;
	int64 split;   /* the time that divides due deliveries from later ones; it stays, so that no job changes sides */
	int64 skipped; /* 1 if a stretch has started at its mark */
	int64 key;
	int64 tie[2]; /* among equal keys: an id, or a message's place in its table */
};

/* Those of the stretches in which jobs can be ready. */
inline constexpr int front_stretches = 3 * priority_count;

struct JobWalk
{
	JobReader *reader;
	const JobChoice *choice;
	ListPage *page; /* counts the rows that are examined; null: no limit */
	WalkPosition at;
	bool stopped_early;
	MemoryContext per_job; /* reset by each step */

	int stretch;
	bool is_open;
	IndexScan scan;
	bool in_tie;	  /* the scan reads the rest of the position's key */
	int64 patience;	  /* rows until the stretch is given up */
	bool is_brief;	  /* it can hold only jobs that await their cleanup */
	bool has_expired; /* such jobs are wanted, and there are some */
	int64 key_hash;
	uint32 key_priorities[2];		  /* as bits, those that the key's due and hidden jobs may have; 0: not read yet */
	TimestampTz oldest_write;		  /* 0 until it is needed */
	int64 read_from[front_stretches]; /* the least key that this call has read */
	SnapshotData not_dead;
	MemoryContext context;
};

bool job_walk_can_resume(const WalkPosition &after);

/* Start at the beginning, or after a position. */
void job_walk_open(JobWalk *walk, JobReader *reader, const JobChoice *choice, ListPage *page = nullptr,
				   const WalkPosition *after = nullptr);

/* The next chosen job, valid until the next call. Returns false at the end, or with stopped_early set. */
bool job_walk_next(JobWalk *walk, Job *job);
void job_walk_close(JobWalk *walk);

/* A position after which there is nothing. */
WalkPosition job_walk_end();

bool job_is_chosen(const JobChoice *choice, const Job *job);

} // namespace queen

#endif
