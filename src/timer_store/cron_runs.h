/*
 * cron_runs.h: rows of queen.cron_runs, the last runs of each cron rule. See src/timers/README.md.
 *
 * All functions raise, and wait for no row.
 */
#ifndef QUEEN_TIMER_STORE_CRON_RUNS_H
#define QUEEN_TIMER_STORE_CRON_RUNS_H

#include "server/memory/containers.h"
#include "timer_store/keyed_rows.h"

namespace queen
{

inline constexpr const char *cron_header = "queen_cron";
inline constexpr int kept_cron_runs = 50;

enum class RunOutcome
{
	sent, /* to a log, or as a job that has not ended */
	completed,
	cancelled,
	replaced,
	dead, /* this and the following ones may be a problem */
	expired,
	discarded, /* by its framework, after an error */
	skipped,   /* this and the following ones have sent nothing, and last only until the next run */
	missed,
	paused,
};

const char *run_outcome_name(RunOutcome outcome);

struct CronRun
{
	TimestampTz due_at;
	RunOutcome outcome;
	core::Uuid message_id;	 /* nil: none */
	TimestampTz started_at;	 /* of the last attempt; 0: none */
	TimestampTz finished_at; /* of skipped runs, when the last was due; 0: not yet */
	int32 attempts;
	int64 skipped; /* skipped or missed runs in a row, which share one row */
	int64 serial;
	bool is_open; /* no later run has made up for it */
};

/* The time from a job's run to its rule's next, or 0. headers may be null. */
int64 cron_period_of(Jsonb *headers);

/* The caller has locked the rule. Only the first three members of the run count, and skipped. */
void cron_run_add(const TimerName &rule, CronRun run);
void cron_runs_delete(const TimerName &rule);

/* A job has ended, and may be a rule's. headers is a jsonb. The end has no due_at. */
void cron_run_end(const pg_uuid_t *tenant, const char *queue, Datum headers, const CronRun &end);

/* A rule's runs, the newest first. */
LocalArray<CronRun> cron_runs_read(const TimerName &rule, Snapshot snapshot);

/* The rules that have an open run, in a tenant and its queue unless those are null. */
LocalArray<TimerName> cron_rules_with_open_runs(const pg_uuid_t *tenant, const char *queue);

} // namespace queen

#endif
