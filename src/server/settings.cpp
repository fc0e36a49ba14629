/*
 * settings.cpp: definitions of the settings. See settings.h.
 *
 * settings_init raises on a conflict. No locks. Runs in every process that loads the library.
 */
#include "server/settings.h"

#include "core/traceparent.h"
#include "server/sizes.h"

namespace queen
{

/* These initial values are the settings' defaults. */
bool setting_auto_create = true;
int setting_collect_interval = 15;
int setting_failing_after = 15;
int setting_flush_timeout = 10000;
int setting_history_days = 90;
bool setting_hotlist = true;
int setting_hotlist_idle_sweep_interval = 300;
int setting_hotlist_reseed_interval = 30;
int setting_hotlist_window_batch = 100;
bool setting_log_hotlist = false;
int setting_log_hotlist_rings = 10;
int setting_maintain_interval = 60;
int setting_partition_expiry = 7 * 24 * 60 * 60;
int setting_max_databases = 8192;
bool setting_handlers = true;
int setting_max_handler_timeout = SECS_PER_HOUR;
int setting_max_handler_workers = -1;
int setting_max_workers = -1;
int setting_sleep_after = 30;
int setting_max_groups = 0;
int setting_max_new_partitions = 0;
int setting_max_queues = 0;
int setting_node = -1;
int setting_overdue_limit = 0;
int setting_push_buffer_size = 16384;
bool setting_require_tenant = false;
int setting_timer_batch = 1000; /* 7.4 us a timer; 16 at 100, 7.7 at 10,000 */
bool setting_timers = true;
int setting_wake_interval = 5;
int setting_wait_poll_interval = 1000;

namespace
{

constinit char *databases_text = nullptr;
constinit char *hotlist_trace_text = nullptr;
constinit char *tenant_text = nullptr;
constinit char *traceparent_text = nullptr;
constinit char *tracestate_text = nullptr;
constinit pg_uuid_t tenant = {};

/*
 * queen.tenant is not checked if it is set before the library is loaded. If that value is invalid, calls fail until a
 * tenant is set. They also fail if every early value was refused: connection options replace what ALTER ROLE ... SET
 * pinned, so refusing them leaves nothing of the pin.
 */
enum class EarlyTenant
{
	usable,
	no_uuid,
	refused,
};
constinit EarlyTenant early_tenant = EarlyTenant::usable;
constinit bool early_accepted = false; /* an early value passed the check when the setting was defined */
constinit bool preloaded = false;

} // namespace

bool
parse_tenant(const char *in, pg_uuid_t *out)
{
	char digits[2 * UUID_LEN];
	Size count = 0;

	if (strlen(in) != 36)
		return false;
	for (int i = 0; i < 36; i++)
		if (i == 8 || i == 13 || i == 18 || i == 23 ? in[i] != '-' : !isxdigit((unsigned char) in[i]))
			return false;
		else if (in[i] != '-')
			digits[count++] = in[i];
	return hex_decode(digits, count, (char *) out->data) == UUID_LEN;
}

extern "C"
{
static bool
check_databases(char **newval, void **extra, GucSource source)
{
	char *copy = pstrdup(*newval);
	List *names = NIL;
	const bool is_list = SplitIdentifierString(copy, ',', &names);

	if (!is_list)
		GUC_check_errdetail("The value must be a list of names, separated by commas.");
	list_free(names);
	pfree(copy);
	return is_list;
}

static bool
check_tenant(char **newval, void **extra, GucSource source)
{
	pg_uuid_t parsed;

	if (*newval == nullptr || **newval == '\0' || parse_tenant(*newval, &parsed))
	{
		early_accepted |= source > PGC_S_DEFAULT;
		return true;
	}
	GUC_check_errdetail("The value must be a UUID, such as 123e4567-e89b-12d3-a456-426614174000, or empty.");
	return false;
}

/* Applications pass the headers of a request, whose sender must not be able to abort their transaction. */
static bool
check_traceparent(char **newval, void **extra, GucSource source)
{
	if (*newval != nullptr)
		(*newval)[core::normalize_traceparent({*newval, strlen(*newval)})] = '\0';
	return true;
}

static bool
check_tracestate(char **newval, void **extra, GucSource source)
{
	if (*newval != nullptr)
		(*newval)[core::normalize_tracestate({*newval, strlen(*newval)})] = '\0';
	return true;
}

static void
assign_tenant(const char *newval, void *extra)
{
	if (newval == nullptr || !parse_tenant(newval, &tenant))
		tenant = {};
	else
		early_tenant = EarlyTenant::usable;
}
}

const pg_uuid_t *
session_tenant()
{
	if (early_tenant == EarlyTenant::refused)
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("queen.tenant was set before the library was loaded, by a role that may not set it"),
						errhint("Connect again without setting it, or preload queen.")));
	if (early_tenant == EarlyTenant::no_uuid)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("queen.tenant was set to a value that is not a UUID before the library was loaded"),
						errhint("A superuser can correct it with ALTER ROLE ... SET queen.tenant.")));
	return &tenant;
}

bool
session_names_tenant()
{
	return tenant_text != nullptr && tenant_text[0] != '\0';
}

const char *
setting_databases()
{
	return databases_text == nullptr ? "" : databases_text;
}

bool
setting_hotlist_traces(const char *queue, int size)
{
	const int length = hotlist_trace_text == nullptr ? 0 : (int) strlen(hotlist_trace_text);

	return length > 0 && size >= length && memcmp(queue, hotlist_trace_text, (size_t) length) == 0;
}

const char *
setting_traceparent()
{
	return traceparent_text == nullptr ? "" : traceparent_text;
}

const char *
setting_tracestate()
{
	return tracestate_text == nullptr ? "" : tracestate_text;
}

bool
setting_preloaded()
{
	return preloaded;
}

static void
define_bool(const char *name, bool *variable, GucContext context, const char *summary, const char *detail)
{
	DefineCustomBoolVariable(name, summary, detail, variable, *variable, context, 0, nullptr, nullptr, nullptr);
}

static bool
check_max_workers(int *value, void **, GucSource)
{
	GUC_check_errdetail("The launcher needs one process, and the databases need another.");
	return *value == -1 || *value >= 2;
}

static void
define_int(const char *name, int *variable, int least, int most, GucContext context, int unit, const char *summary,
		   const char *detail, GucIntCheckHook check = nullptr)
{
	DefineCustomIntVariable(name, summary, detail, variable, *variable, least, most, context, unit, check, nullptr,
							nullptr);
}

/* The server refuses PGC_POSTMASTER settings from a library that is not preloaded. */
static GucContext
at_start()
{
	return preloaded ? PGC_POSTMASTER : PGC_SIGHUP;
}

static void
define_hotlist_settings()
{
	define_bool("queen.hotlist", &setting_hotlist, PGC_SUSET,
				"Enables the hot-list, which remembers the partitions that have work.", nullptr);
	define_int("queen.hotlist_idle_sweep_interval", &setting_hotlist_idle_sweep_interval, 0, INT_MAX / 1000, PGC_SIGHUP,
			   GUC_UNIT_S, "Sets the time after which the hot-list forgets idle consumer groups.",
			   "0 keeps them while there is room.");
	define_int("queen.hotlist_reseed_interval", &setting_hotlist_reseed_interval, 0, INT_MAX / 1000, PGC_SIGHUP,
			   GUC_UNIT_S, "Sets the interval between checks of the hot-list against the tables.",
			   "They take at most 1% of a core. 0 disables them.");
	DefineCustomStringVariable("queen.hotlist_trace",
							   "Logs what the hot-list does for queues whose names begin with this.", nullptr,
							   &hotlist_trace_text, "", PGC_SUSET, 0, nullptr, nullptr, nullptr);
	define_int("queen.hotlist_window_batch", &setting_hotlist_window_batch, 1, 1000000, at_start(), 0,
			   "Sets the default of the queue option window_batch.", nullptr);
	define_bool("queen.log_hotlist", &setting_log_hotlist, PGC_SIGHUP,
				"Logs the state of the hot-list every 30 seconds.", nullptr);
	define_int("queen.log_hotlist_rings", &setting_log_hotlist_rings, 0, log_hotlist_max_rings, PGC_SIGHUP, 0,
			   "Sets the number of consumer groups that queen.log_hotlist logs.", nullptr);
}

void
settings_init()
{
	/* read it first: defining the setting drops an invalid value with a warning, which would leave the nil tenant */
	const char *early = GetConfigOption("queen.tenant", true, false);
	const bool is_early = early != nullptr;
	pg_uuid_t parsed;
	const bool is_uuid = !is_early || *early == '\0' || parse_tenant(early, &parsed);

	/* set in the postmaster, inherited by every process */
	preloaded = process_shared_preload_libraries_in_progress;
	define_bool("queen.auto_create", &setting_auto_create, PGC_USERSET,
				"Creates a missing queue when it is first used.", "If off, that is an error.");
	define_int("queen.collect_interval", &setting_collect_interval, 0, INT_MAX / 1000, PGC_SIGHUP, GUC_UNIT_S,
			   "Sets the interval between collections of queue statistics.",
			   "They take at most 10% of a core. 0 disables them.");
	DefineCustomStringVariable("queen.databases", "Lists the databases that get background workers.",
							   "Empty means all that have the extension.", &databases_text, "", PGC_SIGHUP,
							   GUC_LIST_INPUT, check_databases, nullptr, nullptr);
	define_int("queen.failing_after", &setting_failing_after, 0, INT_MAX / 1000, PGC_USERSET, GUC_UNIT_S,
			   "Sets how long a job type must have failed before this session sees a problem.",
			   "Postponed jobs get three times as long.");
	define_int("queen.flush_timeout", &setting_flush_timeout, 0, INT_MAX, PGC_USERSET, GUC_UNIT_MS,
			   "Sets how long a commit with pushes, and some calls, wait for a lock.",
			   "In calls, a shorter lock_timeout applies. 0 means no limit.");
	define_int("queen.history_days", &setting_history_days, 0, max_history_days, PGC_SIGHUP, 0,
			   "Sets how many days of statistics are kept.", "0 deletes them all.");
	define_hotlist_settings();
	sizes_init(at_start());
	define_int("queen.maintain_interval", &setting_maintain_interval, 0, INT_MAX / 1000, PGC_SIGHUP, GUC_UNIT_S,
			   "Sets the interval between clean-ups by background workers.",
			   "0 disables them; then call queen.maintain().");
	define_int("queen.max_databases", &setting_max_databases, 1, 1000000, at_start(), 0,
			   "Sets the maximum number of databases that background workers serve.", "Each takes about 350 bytes.");
	define_int("queen.max_workers", &setting_max_workers, -1, INT_MAX, PGC_SIGHUP, 0,
			   "Sets the maximum number of background processes, the launcher included.",
			   "-1 means half of max_worker_processes, and one more while long calls of handlers hold up short ones. "
			   "The minimum is 2.",
			   check_max_workers);
	define_bool("queen.handlers", &setting_handlers, PGC_SIGHUP, "Runs SQL handlers in the background.",
				"Turning it off rolls back running calls.");
	define_int("queen.max_handler_workers", &setting_max_handler_workers, -1, INT_MAX, PGC_SIGHUP, 0,
			   "Sets the maximum number of background processes that run handlers.",
			   "They count toward queen.max_workers, and leave a third of those. -1 means no further limit.");
	define_int("queen.max_handler_timeout", &setting_max_handler_timeout, 1, 7 * SECS_PER_DAY, PGC_SUSET, GUC_UNIT_S,
			   "Sets the longest timeout of a SQL handler.", nullptr);
	define_int("queen.sleep_after", &setting_sleep_after, -1, INT_MAX / 1000, PGC_SIGHUP, GUC_UNIT_S,
			   "Sets how long an idle database keeps its background processes.",
			   "-1 means until another database needs them.");
	define_int("queen.max_groups", &setting_max_groups, 0, INT_MAX, PGC_SUSET, 0,
			   "Sets the maximum number of consumer groups of a queue.", "0 means no limit.");
	define_int("queen.max_new_partitions", &setting_max_new_partitions, 0, INT_MAX, PGC_SUSET, 0,
			   "Sets the maximum number of partitions that a tenant creates per hour.",
			   "It needs preloading. 0 means no limit.");
	define_int("queen.max_queues", &setting_max_queues, 0, INT_MAX, PGC_SUSET, 0,
			   "Sets the maximum number of queues of a tenant.", "0 means no limit.");
	define_int("queen.partition_expiry", &setting_partition_expiry, 0, INT_MAX, PGC_SUSET, GUC_UNIT_S,
			   "Sets the time after which empty partitions are deleted.", "0 keeps them.");
	define_int("queen.node", &setting_node, -1, PG_UINT8_MAX, PGC_SUSET, 0,
			   "Sets the number of this node in a cluster.", "-1 means none.");
	define_int("queen.overdue_limit", &setting_overdue_limit, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_S,
			   "Sets how late a timer may be delivered; later ones are dropped.", "0 means no limit.");
	define_int("queen.push_buffer_size", &setting_push_buffer_size, 64, MAX_KILOBYTES, PGC_USERSET, GUC_UNIT_KB,
			   "Sets the memory for messages that a transaction has pushed.", "The rest goes to a temporary file.");
	define_bool("queen.require_tenant", &setting_require_tenant, PGC_SUSET, "Refuses calls unless queen.tenant is set.",
				nullptr);
	DefineCustomStringVariable("queen.tenant", "Sets the tenant whose queues the session uses, a UUID.", nullptr,
							   &tenant_text, "", PGC_SUSET, 0, check_tenant, assign_tenant, nullptr);
	define_int("queen.timer_batch", &setting_timer_batch, 1, 10000, PGC_SIGHUP, 0,
			   "Sets the number of timers that are delivered in one transaction.", nullptr);
	define_bool("queen.timers", &setting_timers, PGC_SIGHUP, "Fires timers in the background.",
				"If off, they wait for queen.fire_timers().");
	DefineCustomStringVariable("queen.traceparent", "Sets the W3C header traceparent of sent messages.",
							   "An invalid value sets none.", &traceparent_text, "", PGC_USERSET, 0, check_traceparent,
							   nullptr, nullptr);
	DefineCustomStringVariable("queen.tracestate", "Sets the header tracestate that goes with queen.traceparent.",
							   nullptr, &tracestate_text, "", PGC_USERSET, 0, check_tracestate, nullptr, nullptr);
	define_int("queen.wait_poll_interval", &setting_wait_poll_interval, 100, 3600 * 1000, PGC_SUSET, GUC_UNIT_MS,
			   "Sets the maximum polling interval of waiting consumers.",
			   "With preloading, polling is only a safeguard.");
	define_int("queen.wake_interval", &setting_wake_interval, 0, 1000, PGC_SIGHUP, GUC_UNIT_MS,
			   "Sets the delay before more consumers are woken, while those woken have not looked yet.", nullptr);
	if (!is_uuid)
		early_tenant = EarlyTenant::no_uuid;
	else if (is_early && !early_accepted)
		early_tenant = EarlyTenant::refused;
	else
		early_tenant = EarlyTenant::usable;
	MarkGUCPrefixReserved("queen");
}

} // namespace queen
