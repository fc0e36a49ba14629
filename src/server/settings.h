/*
 * settings.h: the extension's settings (GUCs). settings_init raises on a conflict; reading never does.
 */
#ifndef QUEEN_SERVER_SETTINGS_H
#define QUEEN_SERVER_SETTINGS_H

#include "server/pg.h"

namespace queen
{

/* Create a queue that a push names and that is not there? */
extern bool setting_auto_create;

extern int setting_collect_interval; /* s, 0: never */

/* How many queues a tenant may have, and how many groups a queue; 0: any. */
extern int setting_max_groups;
extern int setting_max_queues;
extern int setting_max_new_partitions;

/* How long a commit's flush waits for a lock, milliseconds; 0 without a bound. */
extern int setting_flush_timeout;

/* The hot-list: see each one's description. */
extern bool setting_hotlist;
extern int setting_hotlist_idle_sweep_interval; /* s, 0: off */
extern int setting_hotlist_reseed_interval;		/* s, 0: off */
extern int setting_hotlist_size;				/* kilobytes, 0: none */
extern int setting_hotlist_window_batch;
extern bool setting_log_hotlist;
inline constexpr int log_hotlist_most_rings = 100;
extern int setting_log_hotlist_rings;
/* Is what the hot-list does for this queue logged? */
bool setting_hotlist_traces(const char *queue, int size);

extern int setting_maintain_interval; /* s, 0: off */

/* Which databases get background workers: a list of names, "" for all. */
const char *setting_databases();

/* The number in a cluster, which is the last byte of leases and receipts; -1: none. */
extern int setting_node;

extern int setting_partition_expiry; /* s, 0: never */

/* Memory for pushed messages before they go to a temporary file, kilobytes. */
extern int setting_push_buffer_size;

extern bool setting_require_tenant;

/* For how many the state is remembered. */
extern int setting_state_groups;
extern int setting_state_queues;

/* Timers: see each one's description. */
extern int setting_overdue_limit; /* s, 0: none */
extern int setting_timer_batch;
extern bool setting_timers;
/* The operation that pushes, as W3C Trace Context names it; "" for none. */
const char *setting_traceparent();

/* Waiting: the least time between wakes at one place, and the longest that who waits does not look itself, milliseconds. */
extern int setting_wake_interval;
extern int setting_wait_poll_interval;

/*
 * Whose queues a call may use: the session's tenant, or that of the role whose rights the code has, if it runs in the session of another one.
 * Raises 42501 where a role has neither a tenant nor the right to choose one, and 55000 without a tenant if queen.require_tenant is on;
 * not required: only to show it.
 */
const pg_uuid_t *setting_tenant(bool required = true);

/*
 * The session's (setting queen.tenant); the nil uuid when none is set. Raises 22023 when one was set that cannot be read: an unchecked value must not
 * open the nil tenant's queues.
 */
const pg_uuid_t *session_tenant();

/* The 36-character form that uuid_out prints, in upper or lower case. Never raises. */
bool parse_tenant(const char *in, pg_uuid_t *out);

/* Was the library loaded by shared_preload_libraries? */
bool setting_preloaded();

/* Define all settings; called once by _PG_init. */
void settings_init();

} // namespace queen

#endif
