/*
 * dismissals.h: rows of queen.dismissals, the problems that somebody has seen. README.md has the rule.
 *
 * All functions raise.
 */
#ifndef QUEEN_MONITOR_DISMISSALS_H
#define QUEEN_MONITOR_DISMISSALS_H

#include "monitor/problem.h"

namespace queen
{

/* A problem as somebody has seen it. */
struct Dismissal
{
	int64 problem; /* a hash of its code and of what it is about */
	TimestampTz seen_at;
	int64 weight;
	CauseSet causes;
	bool has_any_cause; /* the causes are unknown, and are not compared */

	/* Is it the same problem, and has it no new cause? */
	bool covers(const Problem &present) const;
};

Dismissal dismissal_of(const Problem &problem);

/* The column as_seen of queen.stat_problems. */
const char *dismissal_as_text(const Dismissal &dismissal);

/* Reads such texts, which spaces separate (22023), and leaves out those of a cluster's other nodes. */
LocalArray<Dismissal> dismissals_from_text(const char *text);

struct Dismissals
{
	LocalHash<Dismissal> entries; /* not created if there are none */

	/* Null if the problem was never dismissed. */
	const Dismissal *find(const Problem &problem) const;

	bool hide(const Problem &problem) const;
};

/* Which problems a caller wants. */
struct Listed
{
	bool open;
	bool dismissed;

	bool
	has(bool is_dismissed) const
	{
		return is_dismissed ? dismissed : open;
	}
};

/* While the table is locked, there are none. */
Dismissals dismissals_read();

/* These wait for another change of the same dismissal. */
void dismissal_store(int64 queue_id, const Problem &problem);
void dismissal_delete(int64 queue_id, const Problem &problem);

void dismissals_forget_dropped();

/* Codes that differ only in the age of their cause share their dismissal. */
const char *dismissal_code(const char *code);

} // namespace queen

#endif
