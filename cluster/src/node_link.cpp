/*
 * node_link.cpp: see node_link.h.
 *
 * Raises. Waits for the node, under the watchdog. Runs in backends and workers.
 */
#include "node_link.h"

#include "invoke.h"
#include "node_list.h"
#include "server/catalog_version.h"
#include "settings.h"
#include "shared_news.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

constexpr int64 recheck_ms = 1000;

/* A node that works answers these at once. Only a listener can tell whether another call is slow or hangs. */
constexpr const char *quick_calls[] = {"version", "read_map", "read_standing", "read_departure", "note_epochs"};

struct Failure
{
	char *reason;
	int64 logged_at;
};

constinit Failure failures[max_nodes] = {};
constinit int last_failed = 0;

/*
 * Returns null if the node lacks the extension. This is also the first call after a failure, so it hides the notice
 * with which PL/Proxy drops the old connection.
 */
const char *
ask_version(int node)
{
	const int level = NewGUCNestLevel();

	(void) set_config_option("client_min_messages", "error", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
							 false);

	const NullableDatum version = proxy_function_call("send_version", {given(Int32GetDatum(node))});

	AtEOXact_GUC(true, level);
	return version.isnull ? nullptr : TextDatumGetCString(version.value);
}

/*
 * PL/Proxy closes an abandoned connection only in its next call. The node then rolls the abandoned one back, instead of
 * committing it at some later time.
 */
void
hang_up(int node)
{
	const Watched outcome = try_routed(node, 1, [&] { (void) ask_version(node); });

	if (outcome.error != nullptr && !outcome.is_expired && outcome.error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(outcome.error);
}

/* Null if the node has never failed this session. */
const char *
failure_reason(int node)
{
	const NodeNews news = news_of(node);

	return news.is_silent ? pstrdup(silence_detail(node, &news)) : failures[node].reason;
}

} // namespace

int64
node_time_limit(const char *name, int node)
{
	if (!news_of(node).is_watched)
		for (const char *quick : quick_calls)
			if (strcmp(name, quick) == 0)
				return setting_node_timeout;
	return node_list()->query_timeout_ms;
}

ErrorData *
node_failure(const char *name, Watched outcome, int node, TimestampTz began)
{
	ErrorData *error = outcome.error;

	if (outcome.is_expired)
	{
		const int64 until = milliseconds_now() + recheck_ms + 3 * setting_node_timeout;

		hang_up(node);
		if (news_of(node).connection == 0)
			remember(Topic::silent_until, node, until);
		return node_expiry(node);
	}
	/* the statement_timeout that one role has on a node must not end the forwarder's round */
	if (error->sqlerrcode == ERRCODE_QUERY_CANCELED && strstr(error->message, "] REMOTE ") != nullptr)
		for (const char *forwarding : {"accept_outbox", "settle_kind"})
			if (strcmp(name, forwarding) == 0)
				error->sqlerrcode = ERRCODE_LOCK_NOT_AVAILABLE;
	if (error->sqlerrcode == ERRCODE_QUERY_CANCELED)
	{
		hang_up(node);
		ReThrowError(error);
	}
	remember(Topic::has_version, node, 0);

	ErrorData *better = try_in_subtransaction([&] {
		(void) proxy_function_call("raise_if_away", {given(Int32GetDatum(node)),
													 given(CStringGetTextDatum(unpack_sql_state(error->sqlerrcode))),
													 given(CStringGetTextDatum(printable_message(error->message))),
													 given(TimestampTzGetDatum(began))});
	});

	if (better != nullptr && better->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(better);
	if (better != nullptr && better->detail != nullptr)
		better->detail = without_skipped_hosts(better->detail);
	return better != nullptr ? better : error;
}

ErrorData *
node_prepare(int node, bool must_search)
{
	if (ErrorData *refusal = node_refusal(node))
		return refusal;

	const int64 began = milliseconds_now();
	ErrorData *error = route_find(node, must_search);

	if (error == nullptr || error->sqlerrcode != ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION)
		return error;

	/* the longer it took to find out, the longer the node is left alone */
	const int64 took = milliseconds_now() - began;
	const bool is_silent = took >= recheck_ms && news_of(node).connection == 0;

	remember(is_silent ? Topic::silent_until : Topic::away_until, node, began + recheck_ms + 4 * took);
	return error;
}

ErrorData *
node_note_failure(int node, ErrorData *error)
{
	constexpr int64 log_interval_ms = 60000;
	Failure *failure = &failures[node];
	char *old = failure->reason;

	if (ERRCODE_TO_CATEGORY(error->sqlerrcode) != ERRCODE_CONNECTION_EXCEPTION || error->detail == nullptr)
		return error;
	last_failed = node;
	failure->reason = MemoryContextStrdup(TopMemoryContext, error->detail);
	/* many callers catch the error and go on with other nodes */
	if (!news_of(node).is_silent && milliseconds_now() >= failure->logged_at + log_interval_ms)
	{
		failure->logged_at = milliseconds_now();
		ereport(LOG, (errcode(error->sqlerrcode), errmsg_internal("%s", error->message),
					  errdetail_internal("%s", error->detail), errhidestmt(true), errhidecontext(true)));
	}
	if (old != nullptr)
		pfree(old);
	return error;
}

ErrorData *
node_check_version(int node)
{
	/* a node that has got another connection is asked again */
	(void) node_list();
	if (recall(Topic::has_version, node, 0) != 0)
		return nullptr;

	const char *version = nullptr;
	ErrorData *error = node_try_send("version", node, true, [&] { version = ask_version(node); });

	/* the caller's own call has not been sent */
	if (error != nullptr && error->sqlerrcode == ERRCODE_CONNECTION_FAILURE)
		return make_error(ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION,
						  psprintf("could not connect to node %d", node), error->detail, nullptr);
	/* without the extension, the call itself fails */
	if (error != nullptr || version == nullptr)
		return error;
	if (strcmp(version, library_version()) != 0)
		return make_error(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
						  psprintf("extension \"queen_cluster\" has version %s on node %d, but this proxy needs %s",
								   version, node, library_version()),
						  nullptr, update_hint);
	remember(Topic::has_version, node, 1);
	return nullptr;
}

bool
node_is_away(int node)
{
	const bool is_silent = news_of(node).is_silent;
	const int64 until = Max(recall(Topic::away_until, node, 0), recall(Topic::silent_until, node, 0));

	return is_silent || (until != 0 && until > milliseconds_now());
}

ErrorData *
node_refusal(int node)
{
	/* this also forgets what was known of a connection that has changed */
	if (node_list()->connections[node] == 0)
		return make_error(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
						  psprintf("node %d does not exist on this proxy", node), nullptr,
						  "Call queen_cluster.add_node() for each node on each proxy.");

	const NodeNews news = news_of(node);
	const int64 until = recall(Topic::silent_until, node, 0);

	if (!news.is_silent && (until == 0 || until <= milliseconds_now()))
		return nullptr;
	return make_error(ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION,
					  psprintf("could not connect to node %d", node), failure_reason(node),
					  "queen_cluster.list_nodes() shows the state of all nodes.");
}

ErrorData *
node_expiry(int node)
{
	const NodeNews news = news_of(node);

	return make_error(ERRCODE_CONNECTION_FAILURE, psprintf("lost the connection to node %d", node),
					  news.is_silent ? silence_detail(node, &news) : "It has not answered in time.",
					  "The call may or may not have committed there.");
}

NullableDatum
node_least_epoch(int node)
{
	const int64 shared = news_of(node).least_epoch;
	const int64 least = Max(shared, recall(Topic::least_epoch, node, 0));

	return {Int64GetDatum(-least), least == 0};
}

void
guard_change(const char *name)
{
	if (XactReadOnly && !RecoveryInProgress())
		PreventCommandIfReadOnly(psprintf("queen_cluster.%s()", name));
}

ErrorData *
make_error(int code, const char *message, const char *detail, const char *hint)
{
	const auto copy = [](const char *part) { return part != nullptr && part[0] != '\0' ? pstrdup(part) : nullptr; };
	ErrorData *error = (ErrorData *) palloc0(sizeof(ErrorData));

	error->sqlerrcode = code;
	error->message = copy(message);
	error->detail = copy(detail);
	error->hint = copy(hint);
	return error;
}

void
raise_error(ErrorData *error)
{
	ereport(ERROR, (errcode(error->sqlerrcode), errmsg_internal("%s", error->message != nullptr ? error->message : ""),
					error->detail != nullptr ? errdetail_internal("%s", error->detail) : 0,
					error->hint != nullptr ? errhint("%s", error->hint) : 0));
	pg_unreachable();
}

/* queen_proxy.check_writable(routine) returns void; strict */
SQL_FUNCTION(queen_cluster_check_writable)
{
	guard_change(text_to_cstring(PG_GETARG_TEXT_PP(0)));
	PG_RETURN_VOID();
}

/* queen_proxy.is_away(node) returns boolean */
SQL_FUNCTION(queen_cluster_is_away)
{
	check_version();
	PG_RETURN_BOOL(node_is_away(node_argument(fcinfo)));
}

/* queen_proxy.least_epoch(node) returns bigint: what the listener has heard. */
SQL_FUNCTION(queen_cluster_least_epoch)
{
	check_version();
	PG_RETURN_INT64(news_of(node_argument(fcinfo)).least_epoch);
}

/* queen_proxy.failure_reason(node) returns text: why its connection has failed last; null means the node that has failed last */
SQL_FUNCTION(queen_cluster_failure_reason)
{
	check_version();

	const char *reason = failure_reason(PG_ARGISNULL(0) ? last_failed : node_argument(fcinfo));

	if (reason == nullptr)
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(cstring_to_text(reason));
}

/* queen_proxy.connect(node, only_detour) returns void; strict. Makes sure that PL/Proxy has a connection. */
SQL_FUNCTION(queen_cluster_connect)
{
	check_version();

	const int node = node_argument(fcinfo);
	ErrorData *error = node_prepare(node, false);

	if (error == nullptr && (!PG_GETARG_BOOL(1) || route_is_detour(node)))
		error = node_try_send("version", node, true, [&] { (void) ask_version(node); });
	if (error != nullptr)
		raise_error(node_note_failure(node, error));
	PG_RETURN_VOID();
}

} // namespace queen::cluster
