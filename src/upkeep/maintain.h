/*
 * maintain.h: all clean-up, as steps of one transaction each.
 */
#ifndef QUEEN_UPKEEP_MAINTAIN_H
#define QUEEN_UPKEEP_MAINTAIN_H

#include "server/pg.h"
#include "upkeep/history_expiry.h"
#include "workqueue/end/cleaner.h"

namespace queen
{

enum class MaintainPhase : int
{
	dropped,		/* what is left of dropped queues, purged logs, deleted partitions */
	retired_groups, /* groups that expire, and cursors of those that are gone */
	segments,		/* retention, and expiry of empty partitions */
	keys,			/* dedup_keys beyond their window */
	job_keys,		/* those of work queues */
	rates,			/* deliveries that no longer count towards a rate limit */
	dead_letters,
	exhausted, /* jobs without attempts, which no dequeue has buried */
	messages,  /* expired messages of work queues */
	finished,  /* jobs beyond keep_finished */
	attempts,  /* of jobs that are gone */
	links,	   /* the same */
	results,   /* that have expired */
	news,	   /* of flows; the keeper leaves them to the pulse */
	steps,	   /* of jobs that are gone */
	end,
};

/* Phases as a set. */
constexpr uint32
maintain_phase(MaintainPhase phase)
{
	return 1U << (int) phase;
}
inline constexpr uint32 maintain_all = maintain_phase(MaintainPhase::end) - 1;

/* The position of a pass over some or all phases. Holds no resources, and may be copied. */
struct MaintainPass
{
	uint32 phases;
	MaintainPhase phase;
	TimestampTz began;	/* ages are measured at this time, so that a pass ends even under load */
	int64 id;			/* the next entry of log_dropped, the next queue, or the next expiry of a result */
	int64 partition_id; /* its next partition; for dead letters without a queue, the last dead_id */
	BlockNumber block;
	int64 round_end;		/* dead letters: the last queue of this round; 0 in the first round, which visits all */
	int64 first_unfinished; /* the range of queues for the next round; 0: none */
	int64 last_unfinished;
	int passed_over;
	HistoryPosition history;
	BurialPosition burial;
};

void maintain_begin(MaintainPass *pass, uint32 phases);

/*
 * One bounded step, for all tenants. Commit after it, because it may hold partitions' locks. Returns false when the
 * pass is over. Raises. Waits only for a partition's locks, at most queen.flush_timeout.
 */
bool maintain_step(MaintainPass *pass);

/* In place of a step that has met a damaged page: go on with the next queue, blocks or phase. Never raises. */
bool maintain_pass_over(MaintainPass *pass);

} // namespace queen

#endif
