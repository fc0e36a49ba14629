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

struct Dismissals
{
	struct Entry
	{
		int64 problem;
		TimestampTz seen_at;
		int64 weight;
	};

	LocalHash<Entry> entries; /* not created if there are none */

	/* As of when the problem was dismissed, or DT_NOBEGIN. Only its code and what it is about count. */
	TimestampTz seen_at(const Problem &problem) const;

	bool hide(const Problem &problem) const;
};

/* Waits for no lock: while the table is locked, there are none. */
Dismissals dismissals_read();

/* Waits for another dismissal of the same problem. */
void dismissal_store(int64 queue_id, const Problem &problem);

void dismissals_forget_dropped();

/* Codes that differ only in the age of their cause share their dismissal. */
const char *dismissal_code(const char *code);

} // namespace queen

#endif
