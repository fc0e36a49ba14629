/*
 * settings.cpp: definitions of the settings. See settings.h.
 *
 * settings_init raises on a conflict. No locks. Runs in every process that loads the library.
 */
#include "server/settings.h"

#include "core/traceparent.h"

namespace queen
{

bool setting_auto_create = true;
int setting_collect_interval = 15;
int setting_flush_timeout = 10000;
bool setting_hotlist = true;
int setting_hotlist_idle_sweep_interval = 300;
int setting_hotlist_reseed_interval = 30;
int setting_hotlist_size = 64 * 1024;
int setting_hotlist_window_batch = 100;
bool setting_log_hotlist = false;
int setting_log_hotlist_rings = 10;
int setting_maintain_interval = 60;
int setting_partition_expiry = 7 * 24 * 60 * 60;
int setting_max_groups = 0;
int setting_max_new_partitions = 0;
int setting_max_queues = 0;
int setting_node = -1;
int setting_overdue_limit = 0;
int setting_push_buffer_size = 16384;
bool setting_require_tenant = false;
int setting_state_groups = 10000;
int setting_state_queues = 10000;
int setting_timer_batch = 1000; /* 7.4 us a timer; 16 at 100, 7.7 at 10,000 (bench/settings.sh) */
bool setting_timers = true;
int setting_wake_interval = 5;
int setting_wait_poll_interval = 1000;

namespace
{

/* fewer bytes would leave a shard some dozens of candidates */
constexpr int hotlist_size_least = 1024;

constinit char *databases_text = nullptr;
constinit char *hotlist_trace_text = nullptr;
constinit char *tenant_text = nullptr;
constinit char *traceparent_text = nullptr;
constinit pg_uuid_t tenant = {};

/*
 * What was set before the library was loaded, and so unchecked, may be no tenant: nobody is served until one is set. Nor is
 * anybody when all that was set is refused: the options of a connection take the place of what ALTER ROLE ... SET pinned,
 * and once they are refused nothing is left of the pin.
 */
enum class EarlyTenant
{
	usable,
	no_uuid,
	refused,
};
constinit EarlyTenant early_tenant = EarlyTenant::usable;
constinit bool early_accepted = false; /* a value was, as the setting was defined */
constinit bool preloaded = false;

} // namespace

bool
parse_tenant(const char *in, pg_uuid_t *out)
{
	int digits = 0;

	if (strlen(in) != 36)
		return false;
	for (int i = 0; i < 36; i++)
	{
		char c = in[i];
		int value;

		if (i == 8 || i == 13 || i == 18 || i == 23)
		{
			if (c != '-')
				return false;
			continue;
		}
		if (c >= '0' && c <= '9')
			value = c - '0';
		else if (c >= 'a' && c <= 'f')
			value = c - 'a' + 10;
		else if (c >= 'A' && c <= 'F')
			value = c - 'A' + 10;
		else
			return false;
		if (digits % 2 == 0)
			out->data[digits / 2] = (unsigned char) (value << 4);
		else
			out->data[digits / 2] |= (unsigned char) value;
		digits++;
	}
	return true;
}

extern "C"
{
static bool
check_databases(char **newval, void **extra, GucSource source)
{
	char *copy = pstrdup(*newval);
	List *names = NIL;
	const bool is_list = SplitIdentifierString(copy, ',', &names);

	(void) extra;
	(void) source;
	if (!is_list)
		GUC_check_errdetail("The value must be a list of names, separated by commas.");
	list_free(names);
	pfree(copy);
	return is_list;
}

static bool
check_hotlist_size(int *newval, void **extra, GucSource source)
{
	(void) extra;
	(void) source;
	if (*newval == 0 || *newval >= hotlist_size_least)
		return true;
	GUC_check_errdetail("The value must be 0 or at least %d kB.", hotlist_size_least);
	return false;
}

static bool
check_tenant(char **newval, void **extra, GucSource source)
{
	pg_uuid_t parsed;

	(void) extra;
	if (*newval == nullptr || **newval == '\0' || parse_tenant(*newval, &parsed))
	{
		early_accepted |= source > PGC_S_DEFAULT;
		return true;
	}
	GUC_check_errdetail("The value must be a UUID, such as 123e4567-e89b-12d3-a456-426614174000, or empty.");
	return false;
}

static bool
check_traceparent(char **newval, void **extra, GucSource source)
{
	(void) extra;
	(void) source;
	if (*newval == nullptr || **newval == '\0' || core::is_traceparent(*newval))
		return true;
	GUC_check_errdetail(
		"The value must be a W3C traceparent, such as 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01, or empty.");
	return false;
}

static void
assign_tenant(const char *newval, void *extra)
{
	(void) extra;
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
						errhint("A superuser corrects it, with ALTER ROLE ... SET queen.tenant for example.")));
	return &tenant;
}

const char *
setting_databases()
{
	return databases_text == nullptr ? "" : databases_text;
}

bool
setting_hotlist_traces(const char *queue, int size)
{
	const int begins = hotlist_trace_text == nullptr ? 0 : (int) strlen(hotlist_trace_text);

	return begins > 0 && size >= begins && memcmp(queue, hotlist_trace_text, (size_t) begins) == 0;
}

const char *
setting_traceparent()
{
	return traceparent_text == nullptr ? "" : traceparent_text;
}

bool
setting_preloaded()
{
	return preloaded;
}

static void
define_hotlist_settings()
{
	DefineCustomBoolVariable("queen.hotlist", "Enables the hot-list, which remembers the partitions that have work.",
							 "If off, pops read the tables. They return the same messages.", &setting_hotlist,
							 /* bootValue= */ true, PGC_SUSET, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.hotlist_idle_sweep_interval",
							"Sets the time after which the hot-list forgets consumer groups that do not pop.",
							"0 keeps them until there is no room for others.", &setting_hotlist_idle_sweep_interval,
							/* bootValue= */ 300, 0, INT_MAX / 1000, PGC_SIGHUP, GUC_UNIT_S, nullptr, nullptr, nullptr);
	DefineCustomIntVariable(
		"queen.hotlist_reseed_interval", "Sets the interval between checks of the hot-list against the tables.",
		"The interval is lengthened if necessary, so that these take at most a hundredth of a core. 0 disables them.",
		&setting_hotlist_reseed_interval,
		/* bootValue= */ 30, 0, INT_MAX / 1000, PGC_SIGHUP, GUC_UNIT_S, nullptr, nullptr, nullptr);
	/* without preload there is none, whatever it says, and the server refuses settings of its start */
	DefineCustomIntVariable("queen.hotlist_size", "Sets the memory of the hot-list, shared by all databases.",
							"0 disables the hot-list.", &setting_hotlist_size, /* bootValue= */ 64 * 1024, 0,
							MAX_KILOBYTES, preloaded ? PGC_POSTMASTER : PGC_SIGHUP, GUC_UNIT_KB, check_hotlist_size,
							nullptr, nullptr);
	DefineCustomStringVariable("queen.hotlist_trace",
							   "Logs what the hot-list does for queues whose names begin with this.",
							   "An empty string disables it.", &hotlist_trace_text, /* bootValue= */ "", PGC_SUSET, 0,
							   nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.hotlist_window_batch", "Sets the default of the queue option window_batch.", nullptr,
							&setting_hotlist_window_batch, /* bootValue= */ 100, 1, 1000000,
							preloaded ? PGC_POSTMASTER : PGC_SIGHUP, 0, nullptr, nullptr, nullptr);
	DefineCustomBoolVariable("queen.log_hotlist", "Logs the state of the hot-list every 30 seconds.", nullptr,
							 &setting_log_hotlist, /* bootValue= */ false, PGC_SIGHUP, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.log_hotlist_rings",
							"Sets the number of consumer groups that queen.log_hotlist logs.", nullptr,
							&setting_log_hotlist_rings, /* bootValue= */ 10, 0, log_hotlist_most_rings, PGC_SIGHUP, 0,
							nullptr, nullptr, nullptr);
}

void
settings_init()
{
	/* a value that does not pass the check is dropped with a warning when the setting is defined: that would be no tenant */
	const char *early = GetConfigOption("queen.tenant", true, false);
	const bool is_early = early != nullptr;
	pg_uuid_t parsed;
	const bool is_uuid = !is_early || *early == '\0' || parse_tenant(early, &parsed);

	/* set in the postmaster, inherited by every process */
	preloaded = process_shared_preload_libraries_in_progress;
	DefineCustomBoolVariable("queen.auto_create", "Creates queues when the first message is pushed.",
							 "If off, a push to an unknown queue is an error.", &setting_auto_create,
							 /* bootValue= */ true, PGC_USERSET, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable(
		"queen.collect_interval", "Sets the interval between collections of queue statistics.",
		"The interval is lengthened if necessary, so that they take at most a tenth of a core. 0 disables them.",
		&setting_collect_interval, /* bootValue= */ 15, 0, INT_MAX / 1000, PGC_SIGHUP, GUC_UNIT_S, nullptr, nullptr,
		nullptr);
	DefineCustomStringVariable("queen.databases", "Lists the databases that get background workers.",
							   "An empty list means all databases that have the extension.", &databases_text,
							   /* bootValue= */ "", PGC_SIGHUP, GUC_LIST_INPUT, check_databases, nullptr, nullptr);
	DefineCustomIntVariable("queen.flush_timeout", "Sets the maximum time that a commit with pushes waits for a lock.",
							"statement_timeout does not apply to commits. 0 disables the timeout.",
							&setting_flush_timeout,
							/* bootValue= */ 10000, 0, INT_MAX, PGC_USERSET, GUC_UNIT_MS, nullptr, nullptr, nullptr);
	define_hotlist_settings();
	DefineCustomIntVariable("queen.maintain_interval", "Sets the interval between clean-ups by background workers.",
							"0 disables them; then call queen.maintain().", &setting_maintain_interval,
							/* bootValue= */ 60, 0, INT_MAX / 1000, PGC_SIGHUP, GUC_UNIT_S, nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.max_groups", "Sets the maximum number of consumer groups of a queue.",
							"0 means no limit. Can be set for roles.", &setting_max_groups,
							/* bootValue= */ 0, 0, INT_MAX, PGC_SUSET, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.max_new_partitions",
							"Sets the maximum number of partitions that a tenant creates per hour.",
							"0 means no limit. Applies only if queen is preloaded.", &setting_max_new_partitions,
							/* bootValue= */ 0, 0, INT_MAX, PGC_SUSET, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.max_queues", "Sets the maximum number of queues of a tenant.",
							"0 means no limit. Can be set for roles.", &setting_max_queues,
							/* bootValue= */ 0, 0, INT_MAX, PGC_SUSET, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable(
		"queen.partition_expiry", "Sets the time after which empty partitions are deleted.",
		"0 keeps them. The next push to a deleted partition creates it again.", &setting_partition_expiry,
		/* bootValue= */ 7 * 24 * 60 * 60, 0, INT_MAX, PGC_SUSET, GUC_UNIT_S, nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.node", "Sets the number of this node in a cluster of several servers.",
							"Leases and receipts carry it. -1 means that this is no node.", &setting_node,
							/* bootValue= */ -1, -1, PG_UINT8_MAX, PGC_SUSET, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.overdue_limit", "Sets how late a timer may be delivered; later ones are dropped.",
							"For copies of a database. 0 drops none.", &setting_overdue_limit,
							/* bootValue= */ 0, 0, INT_MAX, PGC_SIGHUP, GUC_UNIT_S, nullptr, nullptr, nullptr);
	DefineCustomIntVariable("queen.push_buffer_size", "Sets the memory for messages that a transaction has pushed.",
							"More messages wait for the commit in a temporary file.", &setting_push_buffer_size,
							/* bootValue= */ 16384, 64, MAX_KILOBYTES, PGC_USERSET, GUC_UNIT_KB, nullptr, nullptr,
							nullptr);
	DefineCustomBoolVariable("queen.require_tenant", "Requires queen.tenant to be set.",
							 "If on, calls of sessions without a tenant are errors.", &setting_require_tenant,
							 /* bootValue= */ false, PGC_SUSET, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable(
		"queen.state_groups", "Sets the number of consumer groups with statistics, of all databases.",
		"Each takes about 850 bytes. Each database reserves room for 64 at a time.", &setting_state_groups,
		/* bootValue= */ 10000, 64, 1000000, preloaded ? PGC_POSTMASTER : PGC_SIGHUP, 0, nullptr, nullptr, nullptr);
	DefineCustomIntVariable(
		"queen.state_queues", "Sets the number of queues with statistics, of all databases.",
		"Each takes about 1,650 bytes. Each database reserves room for 64 at a time.", &setting_state_queues,
		/* bootValue= */ 10000, 64, 1000000, preloaded ? PGC_POSTMASTER : PGC_SIGHUP, 0, nullptr, nullptr, nullptr);
	DefineCustomStringVariable("queen.tenant", "Sets the tenant whose queues the session uses, a UUID.",
							   "A superuser sets it for a role with ALTER ROLE ... SET.", &tenant_text,
							   /* bootValue= */ "", PGC_SUSET, 0, check_tenant, assign_tenant, nullptr);
	DefineCustomIntVariable("queen.timer_batch", "Sets the number of timers that are delivered in one transaction.",
							nullptr, &setting_timer_batch, /* bootValue= */ 1000, 1, 10000, PGC_SIGHUP, 0, nullptr,
							nullptr, nullptr);
	DefineCustomBoolVariable("queen.timers", "Enables the delivery of timers by background workers.",
							 "If off, timers wait. queen.fire_timers() delivers them by hand.", &setting_timers,
							 /* bootValue= */ true, PGC_SIGHUP, 0, nullptr, nullptr, nullptr);
	DefineCustomStringVariable("queen.traceparent", "Sets the header traceparent of pushed messages.",
							   "Names the operation that pushes, as in W3C Trace Context. An empty string sets none.",
							   &traceparent_text, /* bootValue= */ "", PGC_USERSET, 0, check_traceparent, nullptr,
							   nullptr);
	DefineCustomIntVariable("queen.wait_poll_interval",
							"Sets the maximum interval at which waiting consumers look for messages themselves.",
							"If queen is preloaded, pushes wake them in addition.", &setting_wait_poll_interval,
							/* bootValue= */ 1000, 100, 3600 * 1000, PGC_SUSET, GUC_UNIT_MS, nullptr, nullptr, nullptr);
	DefineCustomIntVariable(
		"queen.wake_interval",
		"Sets the minimum time between wakes while some consumers that were woken have not looked for messages yet.",
		"0 wakes more at each commit.", &setting_wake_interval, /* bootValue= */ 5, 0, 1000, PGC_SIGHUP, GUC_UNIT_MS,
		nullptr, nullptr, nullptr);
	if (!is_uuid)
		early_tenant = EarlyTenant::no_uuid;
	else if (is_early && !early_accepted)
		early_tenant = EarlyTenant::refused;
	else
		early_tenant = EarlyTenant::usable;
	MarkGUCPrefixReserved("queen");
}

} // namespace queen
