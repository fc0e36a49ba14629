/*
 * entry.cpp: where a frequent function of queen_cluster begins, and one with filters (filters.h).
 *
 * If the session knows the node and all goes well, no query runs on the proxy. Everything else is left to
 * queen_proxy.route_NAME, which can do the whole call: reading the map, following a move, subscribing, waiting.
 *
 * Raises. Waits for nodes. Runs in backends.
 */
#include "filters.h"
#include "node_call.h"
#include "node_list.h"
#include "quiet.h"
#include "session_memory.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

constexpr int no_node = -1;

/* As in queen_proxy.nodes_in_turn. */
constexpr int64 map_lifetime_ms = 30000;
constexpr int64 partition_map_lifetime_ms = 1000;

bool
has_any(Arguments arguments, uint32 bits)
{
	for (size_t i = 0; i < arguments.size(); i++)
		if ((bits >> i & 1) != 0 && !arguments[i].isnull)
			return true;
	return false;
}

int
bucket_of(NullableDatum queue, NullableDatum partition)
{
	return DatumGetInt32(queen_call(QueenFunction::bucket, {queue, partition}));
}

int
if_usable(int64 node)
{
	const bool exists = node >= 0 && node < max_nodes && node_list()->connections[node] != 0;

	return exists && !node_is_away((int) node) ? (int) node : no_node;
}

int
owner_of(int bucket)
{
	return if_usable(recall(Topic::owner, bucket, no_node));
}

/*
 * A node checks the bucket of a push, so a new session can try a guess instead of waiting for the map from all nodes.
 * It relies on the listener to know whether that node is out of date.
 */
int
likely_owner_of(int bucket)
{
	if (recall(Topic::map_read_at, 0, 0) != 0)
		return owner_of(bucket);

	const int node = if_usable(news_guess_owner(bucket));

	return node != no_node && news_of(node).mark != 0 ? node : no_node;
}

int
issuer_of(std::span<const pg_uuid_t> tokens)
{
	for (const pg_uuid_t &token : tokens)
		if (token.data[UUID_LEN - 1] != tokens[0].data[UUID_LEN - 1])
			return no_node;
	return tokens.empty() ? no_node : if_usable(tokens[0].data[UUID_LEN - 1]);
}

bool
is_outdated(const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE && !is_refusal(error->message);
}

/* These return whether the call is complete. If not, no node has done anything. */

bool
try_adding(NodeCall call, CallResult *result)
{
	const Routine *routine = call.routine;
	const NullableDatum queue = call.arguments[0];

	if (routine->action == Action::push)
		call.node = likely_owner_of(bucket_of(queue, call.arguments[(size_t) routine->by]));
	else if (has_any(call.arguments, routine->pinning))
		call.node = owner_of(bucket_of(queue, queue));
	else
		call.node = owner_of((int) (pg_prng_uint32(&pg_global_prng_state) % core::bucket_count));
	if (call.node == no_node)
		return false;
	if (routine->action == Action::enqueue)
		call.epoch = {Int64GetDatum(recall(Topic::epoch, call.node, 0)), false};

	ErrorData *error = node_call(call, result);

	if (error != nullptr && error->sqlerrcode != errcode_wrong_node &&
		error->sqlerrcode != ERRCODE_SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION && !is_outdated(error))
		raise_error(error);
	return error == nullptr;
}

bool
try_answering(NodeCall call, CallResult *result)
{
	call.node = issuer_of(tokens_of(call.routine, call.arguments));
	if (call.node == no_node)
		return false;
	if (ErrorData *error = node_call(call, result))
		raise_error(error);
	return true;
}

/* The nodes that a consumer asks, in this order. None if the map must be read first. */
int
nodes_in_turn(const NodeCall &call, int bucket, int *turns)
{
	const int64 map_age = milliseconds_now() - recall(Topic::map_read_at, 0, 0);
	const NodeList nodes = *node_list();
	int first = 0;
	int count = 0;

	if (call.routine->action == Action::pop && !call.arguments[(size_t) call.routine->by].isnull)
	{
		turns[0] = owner_of(bucket_of(call.arguments[0], call.arguments[(size_t) call.routine->by]));
		return turns[0] != no_node && map_age <= partition_map_lifetime_ms ? 1 : 0;
	}
	while (first < nodes.count && nodes.numbers[first] < recall(Topic::next_node, bucket, MyProcPid % nodes.count))
		first++;
	for (int i = 0; i < nodes.count && map_age <= map_lifetime_ms; i++)
		if (const int node = nodes.numbers[(first + i) % nodes.count]; !node_is_away(node))
			turns[count++] = node;
	return count;
}

/*
 * Whether the next call asks the same node again. A fast consumer with a backlog takes several turns in a row, because
 * a backend that has just run needs a quarter less processor time than one that has left the caches.
 */
bool
stays_on_node(int bucket, bool has_messages)
{
	constexpr int64 backlog_streak = 64;
	constexpr int64 max_turns = 16;
	constexpr int64 fast_ms = 10;
	const int64 now = milliseconds_now();
	const int64 streak = has_messages ? recall(Topic::streak, bucket, 0) + 1 : 0;
	const bool is_fast = now - recall(Topic::taken_at, bucket, 0) <= fast_ms;

	remember(Topic::streak, bucket, streak);
	remember(Topic::taken_at, bucket, now);
	return is_fast && streak > backlog_streak && streak % max_turns != 0;
}

/* A pop that acknowledges does not wait. The arguments then say what is left to do. */
void
acknowledge_first(NullableDatum *arguments, int wait)
{
	if (arguments[pop_ack].isnull || ARR_NDIM(DatumGetArrayTypeP(arguments[pop_ack].value)) == 0)
		return;
	(void) function_call(function_find("queen_cluster", "ack_all"), {&arguments[pop_ack], 1});
	arguments[pop_ack] = null_datum;
	arguments[wait].value = PointerGetDatum(palloc0(sizeof(Interval)));
}

bool
try_taking(NodeCall call, NullableDatum *arguments, CallResult *result)
{
	const int wait = call.routine->wait;
	const bool pops = call.routine->action == Action::pop;
	const auto waits = [&] {
		return interval_in_range(DatumGetIntervalP(arguments[wait].value), "wait", 0, USECS_PER_DAY) > 0;
	};
	int turns[max_nodes];

	if (arguments[wait].isnull ||
		(pops && (arguments[pop_auto_ack].isnull || DatumGetBool(arguments[pop_auto_ack].value))))
		return false;
	(void) waits();
	if (pops)
		acknowledge_first(arguments, wait);

	const int bucket = bucket_of(arguments[0], arguments[0]);
	const int count = nodes_in_turn(call, bucket, turns);

	for (int i = 0; i < count && result->count == 0; i++)
	{
		call.node = turns[i];
		/* the first node is always asked, since it checks arguments and rights */
		if (i > 0 && quiet_are_noted(quiet_stamps_of(call.routine, call.node, call.arguments)))
			continue;
		if (ErrorData *error = node_call(call, result))
		{
			const int code = error->sqlerrcode;

			if (code == errcode_unknown_on_node || is_outdated(error) || code == ERRCODE_READ_ONLY_SQL_TRANSACTION)
				return false;
			if (ERRCODE_TO_CATEGORY(code) != ERRCODE_CONNECTION_EXCEPTION || count == 1)
				raise_error(error);
			ereport(WARNING, (errcode(code), errmsg_internal("%s", error->message),
							  errdetail("Its messages are delivered when it is back.")));
			return false;
		}
		if (i == 0 || result->count > 0)
			remember(Topic::next_node, bucket, call.node + (stays_on_node(bucket, result->count > 0) ? 0 : 1));
	}
	return count > 0 && (result->count > 0 || !waits());
}

/* On success, a set is materialized, and any other result is in *value. */
bool
try_directly(FunctionCallInfo fcinfo, const Routine *routine, NullableDatum *value)
{
	const NodeCall call = {routine->name, routine,	 true, true, {fcinfo->args, (size_t) PG_NARGS()},
						   no_node,		  null_datum};
	const Oid function = fcinfo->flinfo->fn_oid;
	auto *set = fcinfo->flinfo->fn_retset ? (ReturnSetInfo *) fcinfo->resultinfo : nullptr;
	CallResult result = {};
	bool is_complete;

	guard_change(routine->name);
	if (has_any(call.arguments, routine->intricate))
		return false;
	if (set != nullptr)
	{
		InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
		result.store = set->setResult;
	}
	result.row = wire_row(set != nullptr ? set->setDesc : function_columns({function, get_func_rettype(function)}));
	if (routine_takes(routine))
		is_complete = try_taking(call, fcinfo->args, &result);
	else
		is_complete = routine_adds(routine) ? try_adding(call, &result) : try_answering(call, &result);
	if (set == nullptr)
		*value = {result.row.values[0], result.row.nulls[0]};
	else if (!is_complete)
	{
		tuplestore_end(set->setResult);
		FreeTupleDesc(set->setDesc);
		set->setResult = nullptr;
		set->setDesc = nullptr;
		set->returnMode = SFRM_ValuePerCall;
	}
	return is_complete;
}

FmgrInfo *
find_route(FmgrInfo *entry, const char *name)
{
	if (entry->fn_extra == nullptr)
	{
		FmgrInfo *route = (FmgrInfo *) MemoryContextAlloc(entry->fn_mcxt, sizeof(FmgrInfo));

		fmgr_info_cxt(function_find("queen_proxy", psprintf("route_%s", name)).oid, route, entry->fn_mcxt);
		entry->fn_extra = route;
	}
	return (FmgrInfo *) entry->fn_extra;
}

} // namespace

SQL_FUNCTION(queen_cluster_entry)
{
	/* a copy, because the executor sets constant arguments only once */
	const Size size = SizeForFunctionCallInfo(PG_NARGS());
	FunctionCallInfo call = (FunctionCallInfo) memcpy(palloc(size), fcinfo, size);
	const char *name = get_func_name(fcinfo->flinfo->fn_oid);
	const Routine *routine = routine_find(name);
	NullableDatum result = {};

	check_version();
	check_filters(fcinfo, name);
	if (routine == nullptr || !try_directly(call, routine, &result))
	{
		/* otherwise a function in SQL would return row by row, each time through this one */
		if (fcinfo->resultinfo != nullptr && IsA(fcinfo->resultinfo, ReturnSetInfo))
			((ReturnSetInfo *) fcinfo->resultinfo)->allowedModes |= SFRM_Materialize_Preferred;
		call->flinfo = find_route(fcinfo->flinfo, name);
		result.value = FunctionCallInvoke(call);
		result.isnull = call->isnull;
	}
	fcinfo->isnull = result.isnull;
	return result.value;
}

} // namespace queen::cluster
