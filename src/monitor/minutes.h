/*
 * minutes.h: what happened in each minute, of all databases, in a shared ring that survives a clean restart.
 *
 * A sample is a mark, followed by a record for each queue or group that has changed, in the order of queue_id. The oldest samples make way for
 * new ones. Nothing here raises. install_id is own_install_id().
 */
#ifndef QUEEN_MONITOR_MINUTES_H
#define QUEEN_MONITOR_MINUTES_H

#include "server/pg.h"

namespace queen
{

/* Minutes are numbered from the server's epoch. */
struct MinuteMark
{
	Oid database;
	Oid install_id;
	uint32 records;
	int32 minute;
	int32 next_minute; /* the one that was current when this sample was taken */
	bool has_counts : 1;
	bool is_quiet : 1; /* it stands for all minutes before next_minute, in which the database slept */
	bool has_gauges;
	bool is_full;	  /* queues and groups without a record have no backlog; otherwise theirs is unchanged */
	bool has_groups;  /* the collection left none out */
	int64 last_queue; /* it left out those with a greater id */
	TimestampTz collected_at;
	int64 sampled; /* by monotonic_now(); 0: before the server started */

	int32
	last_minute() const
	{
		return is_quiet ? next_minute - 1 : minute;
	}
};

/* The counts of a minute, in the order of the columns of queen.throughput(). */
inline constexpr int minute_counts = 5;

struct MinuteRecord
{
	int64 queue_id; /* negative: a sum of queues */
	uint32 group;	/* a hash of its name, which outlives a purge, unlike its id; 0: the queue itself */
	uint32 counts[minute_counts];
	int64 backlog;
	TimestampTz oldest; /* without a backlog, 0 */
};

/* Called once by _PG_init. */
void minutes_init();

/* How many records a sample may have; -1 without shared memory. */
int64 minutes_room();

/* This database's last mark; all zero if there is none. */
MinuteMark minutes_last(Oid install_id);

/* Add a sample, and call also(arg) before any reader can see it. That must not raise. */
void minutes_append(const MinuteMark &mark, const MinuteRecord *records, void (*also)(void *arg), void *arg);

/* These run under a lock, and must not raise. */
struct MinuteVisitor
{
	void (*begin)(const MinuteMark &mark, void *arg);
	void (*record)(const MinuteRecord &record, void *arg);
	void (*end)(void *arg);
	void *arg;
};

/*
 * Visit the samples of this database that are needed to know the minutes from first to last, oldest first: the records of one queue_id, or with 0 all. Returns
 * false, without a visit, if `newest` is no longer the result of minutes_last.
 */
bool minutes_read(Oid install_id, const MinuteMark &newest, int64 first, int64 last, int64 queue_id,
				  const MinuteVisitor &visitor);

/* The oldest minute that is kept, if an older one had to make way; otherwise DT_NOBEGIN. */
TimestampTz minutes_cut_at();

/* Was that because the file for older samples failed? */
bool minutes_lack_file();

} // namespace queen

#endif
