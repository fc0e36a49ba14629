/*
 * space_plan.h: what is known about the space of each table, and what is to be done. It is in shared memory, because
 * workers come and go. Losing it only delays the work. Call these in a transaction.
 */
#ifndef QUEEN_UPKEEP_SPACE_PLAN_H
#define QUEEN_UPKEEP_SPACE_PLAN_H

#include "server/tables/relations.h"

namespace queen
{

enum class SpaceWork : uint8
{
	none,
	vacuum, /* so that consumers can reuse the space on a full disk */
	shrink,
};

/* Why the last attempt has not returned the space. */
enum class SpaceObstacle : uint8
{
	none,
	standby,
	standby_query,
	snapshot,
	in_use, /* it has rows at its end, or is never free to be locked */
	error,
};

/* Times are those of monotonic_now(). */
struct TableWatch
{
	/* the counters of TableUsage, at most once per queen.maintain_interval */
	int64 counted_at;
	int64 rows_written;
	int64 chunks_written;
	int64 vacuums;

	int64 turnover;	  /* the bytes that are written between two autovacuums; -1: unknown */
	int busy_counts;  /* in a row, at which the table was bloated but would have filled the space again */
	int64 dead_since; /* since when many dead rows wait for a vacuum; 0: they do not */

	SpaceWork work;
	SpaceObstacle obstacle;
	int attempts; /* since it was last in order */
	int64 next_shrink;
	int64 next_vacuum;
	TransactionId vacuumed_to;
};

/* Zeros if nothing is known. */
TableWatch space_watch(Table table);

/* Take the work that is due. The next attempt is put off at once, in case this one is terminated. */
SpaceWork space_work_take(Table table);
void space_work_ended(Table table, SpaceWork work, SpaceObstacle obstacle);

/* Do the settings allow it? */
bool space_is_reclaimed();

/* Also beside a standby? */
bool space_is_always_reclaimed();

} // namespace queen

#endif
