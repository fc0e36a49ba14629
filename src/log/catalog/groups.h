/*
 * groups.h: consumer groups, rows of queen.log_groups.
 */
#ifndef QUEEN_LOG_CATALOG_GROUPS_H
#define QUEEN_LOG_CATALOG_GROUPS_H

#include "server/calls/errors.h"
#include "server/function_ref.h"
#include "server/pg.h"
#include "server/tables/table_access.h"

namespace queen
{

struct QueueRow;

struct GroupRow
{
	int64 group_id;
	int64 queue_id;
	pg_uuid_t tenant;
	char *name; /* palloc'ed */
	TimestampTz created_at;
	bool has_start;		  /* false: it starts at the earliest message */
	TimestampTz start_at; /* applies to partitions where it has no cursor; see group_start_in */
	bool paused;
	TimestampTz active_at;
	int64 expires;			 /* it is deleted after this many idle microseconds; 0: never */
	bool own;				 /* this transaction wrote it, and may still be rolled back */
	Jsonb *library_defaults; /* for queue_options_add_defaults; palloc'ed, or null */
};

enum class GroupFind
{
	found,
	running, /* a running transaction is creating it */
	absent,	 /* only from group_look */
};

/* Find a queue's group by name. Never waits. */
GroupFind group_look(int64 queue_id, Name name, GroupRow *row);

/* The same, but subscribe a missing group at the earliest message. */
GroupFind group_find_or_subscribe(const pg_uuid_t *tenant, int64 queue_id, Name name, GroupRow *row);

/*
 * Create a group that starts at start_at (null: the earliest message). Returns false, and changes nothing, if it
 * exists. Waits for a concurrent subscription up to queen.flush_timeout (QN002).
 */
bool group_subscribe(const pg_uuid_t *tenant, int64 queue_id, Name name, const TimestampTz *start_at, int64 expires,
					 GroupRow *row);

/* Find by name or id with the latest snapshot. */
bool group_find(int64 queue_id, Name name, GroupRow *row);
bool group_find_by_id(int64 group_id, GroupRow *row);

/* A queue's groups in name order, palloc'ed. A null snapshot means the latest. */
GroupRow *group_list(int64 queue_id, Snapshot snapshot, int *count);

/* Call fn for each group of any queue that the snapshot sees, in no order. */
void groups_each(Snapshot snapshot, FunctionRef<void(const GroupRow *row)> fn);

/* Record a pop in memory (group_activity.h), and in active_at at most once a minute. Skips a locked row. */
void group_touch(const GroupRow *group);

/* Bring active_at up to what memory knows, in the same way. */
void group_save_activity(const GroupRow *group, TimestampTz now);

/*
 * Pause or resume a group, or delete it. Both wait for the row's lock, and return whether anything changed. For a
 * missing group the first raises 42704, naming `queue`. The second returns the deleted row.
 */
bool group_set_paused(const char *queue, int64 queue_id, Name name, bool paused);
bool group_delete(int64 queue_id, Name name, GroupRow *row);

/* Store the defaults of the group's library. If they are new, this waits for the row's lock, and returns true. */
bool group_set_defaults(const GroupRow *group, Jsonb *defaults);

/* Change its start_at. Returns false if its row is locked or gone. */
bool group_move_start(const GroupRow *group, TimestampTz start_at);

/* Has the group expired? Allows an extra minute, since active_at may lag by that much. */
bool group_has_expired(const GroupRow *group, TimestampTz now);

/* Delete the group if it is still expired and its row is not locked. */
bool group_delete_expired(const GroupRow *group, TimestampTz now);

/* Delete a queue's groups, or give them new ids, which voids their cursors and leases. Both wait for row locks. */
void group_delete_all(int64 queue_id);
void group_renew_all(int64 queue_id);

/* 42704: the queue has no such group. */
[[noreturn]] void raise_unknown_group(const char *queue, Name name);

/* Before a missing group is created by the way: raise 42704 if the log has others, since its name is probably a slip. */
void group_check_is_first(const QueueRow *queue, Name name);

/* Raise 53400 if a new group would exceed queen.max_groups. */
void group_check_quota(int64 queue_id);

} // namespace queen

#endif
