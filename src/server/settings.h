/*
 * settings.h: the extension's settings (GUCs). Their definitions in settings.cpp say what they mean.
 *
 * Reading a setting never raises, except for the tenant. No locks.
 */
#ifndef QUEEN_SERVER_SETTINGS_H
#define QUEEN_SERVER_SETTINGS_H

#include "server/pg.h"

namespace queen
{

extern bool setting_auto_create;
extern int setting_collect_interval; /* s, 0: off */
extern int setting_dedup_size;		 /* kB, 0: off */
extern int setting_failing_after;	 /* s */
extern int setting_flush_timeout;	 /* ms, 0: no limit */
extern int setting_history_days;
extern bool setting_hotlist;
extern int setting_hotlist_idle_sweep_interval; /* s, 0: off */
extern int setting_hotlist_reseed_interval;		/* s, 0: off */
extern int setting_limits_size;					/* kB */
extern int setting_hotlist_size;				/* kB, 0: off */
extern int setting_hotlist_window_batch;
extern bool setting_log_hotlist;
extern int setting_log_hotlist_rings;
extern int setting_maintain_interval; /* s, 0: off */
extern int setting_max_databases;
extern bool setting_handlers;
extern int setting_max_handler_timeout;	 /* s */
extern int setting_max_handler_workers;	 /* -1: as the budget allows */
extern int setting_max_workers;			 /* -1: half of max_worker_processes */
extern int setting_sleep_after;			 /* s, -1: never */
extern int setting_max_groups;			 /* per queue, 0: no limit */
extern int setting_max_new_partitions;	 /* per tenant and hour, 0: no limit */
extern int setting_max_queues;			 /* per tenant, 0: no limit */
extern int setting_node;				 /* the last byte of leases and receipts, -1: not in a cluster */
extern int setting_overdue_limit;		 /* s, 0: no limit */
extern int setting_partition_expiry;	 /* s, 0: never */
extern int setting_partition_cache_size; /* kB */
extern int setting_push_buffer_size;	 /* kB */
extern bool setting_require_tenant;
extern int setting_state_consumers;
extern int setting_state_groups;
extern int setting_state_job_types;
extern int setting_state_queues;
extern int setting_timer_batch;
extern bool setting_timers;
extern int setting_wait_poll_interval; /* ms */
extern int setting_wake_interval;	   /* ms */

inline constexpr int log_hotlist_max_rings = 100;
inline constexpr int max_history_days = 1000;

/* Both return "" if they are not set. */
const char *setting_databases();
const char *setting_traceparent();
const char *setting_tracestate();

/* Does queen.hotlist_trace match this queue? */
bool setting_hotlist_traces(const char *queue, int size);

/*
 * The tenant whose queues a call may use: the session's, or the current role's if that is not the session's role.
 * Raises 42501 if a role has neither a tenant nor the right to choose one, and 55000 without a tenant if
 * one has to be chosen or queen.require_tenant is on. Pass required = false only to display the tenant.
 */
const pg_uuid_t *setting_tenant(bool required = true);

/*
 * The value of queen.tenant, or the nil UUID if it is not set. Raises 22023 or 42501 if an invalid or refused value was
 * set before the library was loaded, because that must not open the nil tenant's queues.
 */
const pg_uuid_t *session_tenant();

/* Is queen.tenant set, if only to the nil UUID? */
bool session_names_tenant();

/* The session's role, if it was granted SET on queen.tenant and has set none. Otherwise InvalidOid. */
Oid role_without_chosen_tenant();

/* Does the role get this tenant when it logs in, or may it choose one? */
bool role_has_tenant(Oid role, const pg_uuid_t *tenant);

/* The 36-character form that uuid_out prints, in upper or lower case. Never raises. */
bool parse_tenant(const char *in, pg_uuid_t *out);

/* Was the library loaded by shared_preload_libraries? */
bool setting_preloaded();

/* Define all settings; called once by _PG_init. */
void settings_init();

} // namespace queen

#endif
