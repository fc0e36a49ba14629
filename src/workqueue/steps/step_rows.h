/*
 * step_rows.h: rows of queen.job_steps. See ../flows/README.md. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_STEPS_STEP_ROWS_H
#define QUEEN_WORKQUEUE_STEPS_STEP_ROWS_H

#include "server/memory/containers.h"
#include "server/tables/table_access.h"

namespace queen
{

/* After an import, jobs of different queues may have the same id. */
struct JobRef
{
	int64 queue_id;
	core::Uuid id;

	bool operator==(const JobRef &) const = default;
};

inline constexpr const char *needs_step = "needs";

/* Its outcome says how a needed job has ended. No call accepts this name. */
inline constexpr const char *end_step = "";

/* For JobStep::next: a replay need not come to this step, or to any step after this failure. */
inline constexpr const char *off_the_way = "";

inline constexpr int max_steps = 10000;
inline constexpr Size max_step_result = Size{16} << 20;
inline constexpr int64 max_step_timeout = 3653 * USECS_PER_DAY;

/* Columns of queen.job_steps, from 0. */
enum StepColumn : int
{
	step_col_queue_id,
	step_col_job_id,
	step_col_step,
	step_col_kind,
	step_col_created_at,
	step_col_deadline,
	step_col_written_at,
	step_col_total,
	step_col_ended,
	step_col_completed,
	step_col_outcome,
	step_col_failure,
	step_col_result,
	step_cols,
};

enum class StepKind
{
	saved,
	signal,
	sleep,
	children,
	failure,
	marker,
	needs,
	end,
};

const char *step_kind_name(StepKind kind);

/* A row, copied into the current memory context. */
struct JobStep
{
	JobRef job;
	const char *name;
	StepKind kind;
	TimestampTz created_at; /* equals written_at for a signal that its job has not come to */
	TimestampTz deadline = DT_NOEND;
	TimestampTz written_at = DT_NOEND;
	int32 total;
	int32 ended;
	int32 completed;
	const char *outcome; /* null until it is written */
	const char *failure; /* why its job must become a dead letter; empty once it has */
	Datum result;		 /* a jsonb that may be toasted, or 0 */
	ItemPointerData tid;
	const char *next; /* of a failure, the step that followed it; off_the_way; or null, as all rows of 1.4 have */

	/* A signal has this outcome until the job has read it, or its end is reported. Users see "signalled". */
	static constexpr const char *unread = "unread";

	bool
	has_outcome(const char *word) const
	{
		return outcome != nullptr && strcmp(outcome, word) == 0;
	}

	const char *
	shown_outcome() const
	{
		return has_outcome(unread) ? "signalled" : outcome;
	}

	/* The column failure holds whichever of the two members the kind has. */
	const char *
	remark() const
	{
		return has_links() ? failure : next;
	}

	void
	set_remark(const char *text)
	{
		(has_links() ? failure : next) = text;
	}

	bool
	has_links() const
	{
		return kind == StepKind::children || kind == StepKind::needs;
	}

	bool
	dooms_job() const
	{
		return failure != nullptr && *failure != '\0';
	}

	/* Has the job's code come to it, as a step or wait? */
	bool
	is_reached() const
	{
		return kind < StepKind::marker && (kind != StepKind::signal || created_at != written_at);
	}

	/* A timeout is written only when somebody looks. */
	TimestampTz
	ended_at() const
	{
		return outcome != nullptr ? Min(written_at, deadline) : DT_NOEND;
	}

	void
	write(const char *how, Datum value = 0)
	{
		Assert(outcome == nullptr);
		outcome = how;
		result = value;
		written_at = GetCurrentTimestamp();
	}
};

inline JobStep
step_new(const JobRef &job, const char *name, StepKind kind)
{
	return {job, name, kind, GetCurrentTimestamp()};
}

/* Open a scan by (queue_id, job_id, step). */
void steps_open(IndexScan *scan, LOCKMODE mode, Snapshot snapshot = nullptr);
JobStep step_read(TupleTableSlot *slot);
bool step_find(IndexScan *scan, const JobRef &job, const char *name, JobStep *step);

/* The same with a scan of its own. */
bool step_look_up(const JobRef &job, const char *name, JobStep *step);

/* Has any transaction inserted it, even an open one? */
bool step_has_begun(const JobRef &job, const char *name);

/* All but its end. Their results stay toasted. */
LocalArray<JobStep> steps_of_job(const JobRef &job);

bool job_has_unread_signals(const JobRef &job);

/* The name of the wait that has ended last, unless the job has saved or begun anything since; or null. */
const char *wait_that_woke(const LocalArray<JobStep> &steps);

enum class StepLock
{
	locked,
	missing,
	busy, /* an open transaction has it, or is inserting it */
};

/* Lock the latest version. The caller must bound a wait. */
StepLock step_lock(const JobRef &job, const char *name, bool wait, JobStep *step);

/* Returns false at once if a committed or open transaction has inserted it. 54000 soon after the job has too many. */
bool step_insert(const JobStep &step);

/* Write a locked step, once. */
void step_update(const JobStep &step);

/* Time out a wait whose deadline has passed, unless another transaction has it. */
void step_time_out_if_due(JobStep *step);

[[noreturn]] void raise_too_many_steps(const JobRef &job);

/* 54000 unless a step can hold this jsonb, which may be 0. */
void step_check_result(Datum result);

} // namespace queen

#endif
