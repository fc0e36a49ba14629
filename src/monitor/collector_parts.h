/*
 * collector_parts.h: the steps of a collection, each in a file of its own.
 */
#ifndef QUEEN_MONITOR_COLLECTOR_PARTS_H
#define QUEEN_MONITOR_COLLECTOR_PARTS_H

#include "monitor/collection.h"
#include "server/pg.h"

namespace queen
{

/* ---- work_states.cpp: the state of work queues ---- */

/*
 * Fill in the gauges of work queues. Unless `afresh`, reuses what earlier calls have learnt of distant messages. Raises;
 * QN004 if the stored counts contradict the messages.
 */
void work_states_collect(Collection *collection, Snapshot snapshot, bool afresh);

/*
 * job_troubles.cpp: finding, among the jobs that a collection visits, those that keep failing or do not finish.
 */

/* The row is that of a job of the queue that has been delivered. Raises. */
void job_troubles_note(JobTroubles *troubles, int64 queue_id, TupleTableSlot *slot, TimestampTz now);

void job_troubles_add(JobTroubles *troubles, const JobTroubles &more);

bool awaits_step(TupleTableSlot *slot);

/* ---- log_states.cpp: the state of log queues and their consumer groups ---- */

/* Note what has changed, before the snapshot. Returns the microseconds within which to call it again. Raises. */
int64 log_states_read();

/* One page of a walk over all partitions, if one is needed. Returns whether more pages follow. Raises. */
bool log_states_walk();

/* Fill in the gauges of log queues, and add their groups. Raises. */
void log_states_collect(Collection *collection, Snapshot snapshot);

/* Read the next partitions in rotation. Returns whether any differs from the last collection. Raises. */
bool log_states_have_moved();

/* Free what was cached for the next collection. Never raises. */
void log_states_forget();

/* ---- side_counts.cpp: how many dead letters and timers each queue has ---- */

/* One bounded step of the first count, before which nothing is known. Returns whether more steps follow. Raises. */
bool side_counts_step();

/*
 * Continue counting, and fill in the last complete counts. Unless `whole` is set, the work is bounded: a small table
 * is counted in each collection, and a large one over several. Returns false in that case. Raises.
 */
bool side_counts_collect(Collection *collection, Snapshot snapshot, bool whole);

/* Free the memory. Never raises. */
void side_counts_forget();

/*
 * trends.cpp: what only successive collections show: rates, when something last happened, and what has lasted.
 *
 * A collection continues the trends of the published one, so they survive a keeper, and queen.collect() continues them.
 */

/* Fill in each Trend, except at_limit. Needs the totals of the queues. Raises for memory only. */
void trends_collect(Collection *collection);

/* Has a published queue, or with a group that group, had such an event since its collection? */
bool trend_has_moved(const QueueState &queue, const GroupState *group, TrendEvent event);

/* ---- limit_view.cpp: which limits hold back the messages of a collection ---- */

/* Set Trend.at_limit where messages are late. It examines up to 1,000 keys of a queue. Raises. */
void limit_states_collect(Collection *collection);

/* ---- demand.cpp: how many deliveries of each work queue and group could begin, within their limits ---- */

/* Set the Demand of work queues from their totals, and cut that of groups to their limits. Raises. */
void demand_collect(Collection *collection);

} // namespace queen

#endif
