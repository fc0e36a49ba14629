/*
 * maintain.h: everything that has to be cleaned up in logs, as steps of one transaction each.
 */
#ifndef QUEEN_UPKEEP_MAINTAIN_H
#define QUEEN_UPKEEP_MAINTAIN_H

#include "server/pg.h"

namespace queen
{

enum class MaintainPhase : int
{
	dropped,		/* what is left of dropped queues, purged logs, deleted partitions */
	retired_groups, /* groups that expire, and cursors of those that are gone */
	segments,		/* retention, and partitions that are empty for long */
	keys,			/* dedup_keys beyond their window */
	dead_letters,
	messages, /* of work queues, that have expired */
	end,
};

/* Phases as a set. */
constexpr uint32
maintain_phase(MaintainPhase phase)
{
	return 1U << (int) phase;
}
inline constexpr uint32 maintain_all = maintain_phase(MaintainPhase::end) - 1;

/* A pass over everything, or over some phases: where it stands. Copied at will, holds nothing. */
struct MaintainPass
{
	uint32 phases;
	MaintainPhase phase;
	TimestampTz began;	/* ages count from there, so that a pass ends under load */
	int64 id;			/* the next filing or queue to look at … */
	int64 partition_id; /* of the queue; among letters of no queue the last dead_id */
	BlockNumber block;
	int64 round_end;		/* dead letters: the last queue of this round; 0 in the first round, which visits all */
	int64 first_unfinished; /* the range of queues for the next round; 0: none */
	int64 last_unfinished;
};

void maintain_begin(MaintainPass *pass, uint32 phases);

/*
 * One bounded step, of all tenants. Commit after it: it may hold a partition's lock. False when the pass is over. Raises;
 * waits for nothing but a partition's lock, at most queen.flush_timeout.
 */
bool maintain_step(MaintainPass *pass);

} // namespace queen

#endif
