/*
 * serve.cpp: a node's side of a packed call (routines.h).
 *
 * PL/Proxy prepares no statements, so the node parses each call. This one has one argument and one column,
 * and runs no further query. Errors are returned, because PL/Proxy would drop the connection.
 *
 * Raises when it is cancelled. Locks: those of the routine. Runs in backends.
 */
#include "invoke.h"
#include "kept_plan.h"
#include "routines.h"
#include "server/memory/local_cache.h"
#include "server/processes/client.h"
#include "server/transactions/subtransaction.h"
#include "session_memory.h"
#include "wire.h"

namespace queen::cluster
{

namespace
{

/* A text holds at most 1 GB, and a pop can return more. */
constexpr int full_reply_bytes = 1 << 20;

constexpr uint64 prompt_ms = 20;

struct Replies
{
	MemoryContext context;
	List *texts;
	StringInfoData last;
	bool has_binary_jsonb;
	bool has_entered; /* the node is fit to answer */
};

void
begin_reply(Replies *replies, int code)
{
	MemoryContext caller = MemoryContextSwitchTo(replies->context);

	wire_begin(&replies->last);
	wire_put_integer(&replies->last, code);
	MemoryContextSwitchTo(caller);
}

void
end_reply(Replies *replies)
{
	MemoryContext caller = MemoryContextSwitchTo(replies->context);

	replies->texts = lappend(replies->texts, DatumGetPointer(wire_end(&replies->last)));
	MemoryContextSwitchTo(caller);
}

/* Raise QN006 for a group that this node has alone. A session checks each group once a minute, since it takes a query. */
void
check_group(NullableDatum tenant, NullableDatum queue, NullableDatum group)
{
	static constinit LocalCache<bool, 256> checked = {};
	StringInfoData key;

	initStringInfo(&key);
	wire_put(&key, UUIDOID, tenant);
	wire_put(&key, TEXTOID, queue);
	wire_put(&key, TEXTOID, group);

	const uint64 hash =
		hash_bytes_extended((const unsigned char *) key.data, key.len, (uint64) milliseconds_now() / 60000);
	const NullableDatum arguments[] = {queue, group};

	if (checked.find(hash) == nullptr)
		(void) function_call(function_find("queen_node", "confirmed_group"), arguments);
	checked.enter(hash) = true;
}

/* Leaves the last reply open. Returns whether there are any rows. */
bool
run(const Function &function, Arguments arguments, Replies *replies)
{
	TupleDesc columns = function_columns(function);
	WireRow last = wire_row(columns);
	bool has_rows = false;

	last.has_binary_jsonb = replies->has_binary_jsonb;
	begin_reply(replies, 0);
	wire_put_integer(&replies->last, columns->natts);
	function_each_row(function, arguments, columns, [&](const Datum *values, const bool *nulls) {
		if (replies->last.len >= full_reply_bytes)
		{
			end_reply(replies);
			begin_reply(replies, 0);
			wire_put_integer(&replies->last, columns->natts);
		}
		wire_put_row(&replies->last, &last, values, nulls);
		has_rows = true;
	});
	return has_rows;
}

void
answer(WireReader *request, Replies *replies)
{
	const char *name = wire_get_string(request);
	const Routine *routine = name != nullptr ? routine_find(name) : nullptr;

	if (routine == nullptr)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("this node does not know the proxy's call"),
						errhint("Install the same version of queen on proxy and node.")));
	/* a node that has hung must not catch up on calls that their proxy has given up; clocks that differ only cost the check */
	if ((uint64) milliseconds_now() + prompt_ms - (uint64) wire_get_integer(request) > 2 * prompt_ms)
		client_check();
	replies->has_binary_jsonb = wire_get_integer(request) == wire_byte_order;

	const NullableDatum node = wire_get(request, INT4OID);
	const NullableDatum epoch = wire_get(request, INT8OID);
	const NullableDatum tenant = wire_get(request, UUIDOID);
	const NullableDatum trace = wire_get(request, TEXTOID);
	const bool may_create = wire_get_integer(request) != 0;
	const char *application = wire_get_string(request);
	const Function function = function_find("queen", name);
	const size_t count = function.argument_types.size();
	NullableDatum arguments[FUNC_MAX_ARGS] = {};

	for (size_t i = 0; i < count; i++)
		arguments[i] = wire_get(request, function.argument_types[i]);

	/* routed checks an exact epoch too, and unlike enter it minds only the frozen bucket of this queue */
	const bool is_routed = !may_create && function.argument_types[0] == TEXTOID;
	const bool routed_checks = is_routed && !epoch.isnull && DatumGetInt64(epoch.value) >= 0;

	(void) queen_call(QueenFunction::enter, {node, routed_checks ? null_datum : epoch, tenant, trace});
	if (is_routed)
		(void) queen_call(QueenFunction::routed, {arguments[0], node, routed_checks ? epoch : null_datum});
	replies->has_entered = true;
	if (routine->action == Action::pop)
		check_group(tenant, arguments[0], arguments[pop_group]);
	if (application != nullptr && strcmp(application, application_name) != 0)
		SetConfigOption("application_name", application, PGC_USERSET, PGC_S_SESSION);

	const auto hint_is_wanted = [&](bool asks) {
		const bool is_array = routine->action == Action::dequeue_any;

		return DatumGetBool(queen_call(QueenFunction::hint_is_wanted,
									   {arguments[0], {BoolGetDatum(is_array), false}, {BoolGetDatum(asks), false}}));
	};
	const bool lacks_hint = routine_takes(routine) && !hint_is_wanted(false);

	/* after an empty reply, the proxy relies on a hint */
	if (!run(function, {arguments, count}, replies) && lacks_hint)
	{
		(void) hint_is_wanted(true);
		(void) run(function, {arguments, count}, replies);
	}
}

List *
serve(Datum packed, MemoryContext context)
{
	WireReader request = wire_open(packed);
	Replies *replies = (Replies *) palloc(sizeof(Replies));

	*replies = {context};
	if (ErrorData *error = try_in_subtransaction([&] { answer(&request, replies); }))
	{
		if (error->sqlerrcode == ERRCODE_QUERY_CANCELED)
			ReThrowError(error);
		if (error->sqlerrcode == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE && replies->has_entered)
			error->sqlerrcode = errcode_refusal;
		replies->texts = NIL;
		begin_reply(replies, error->sqlerrcode);
		for (const char *part : {error->message, error->detail, error->hint})
			wire_put_string(&replies->last, part);
	}
	end_reply(replies);
	return replies->texts;
}

} // namespace

/* queen_node.serve_value(request text) returns text; strict. For a routine that returns no set. */
SQL_FUNCTION(queen_cluster_serve_value)
{
	const List *replies = serve(PG_GETARG_DATUM(0), CurrentMemoryContext);

	keep_plan_of(fcinfo->flinfo);
	if (list_length(replies) != 1)
		ereport(ERROR, (errcode(ERRCODE_CARDINALITY_VIOLATION), errmsg("the reply does not fit into one value")));
	PG_RETURN_POINTER(linitial(replies));
}

/* queen_node.serve(request text) returns setof text; strict */
SQL_FUNCTION(queen_cluster_serve)
{
	FuncCallContext *calls;

	if (SRF_IS_FIRSTCALL())
	{
		keep_plan_of(fcinfo->flinfo);
		calls = SRF_FIRSTCALL_INIT();
		calls->user_fctx = serve(PG_GETARG_DATUM(0), calls->multi_call_memory_ctx);
	}
	calls = SRF_PERCALL_SETUP();

	const List *replies = (const List *) calls->user_fctx;
	const int next = (int) calls->call_cntr;

	if (next < list_length(replies))
		SRF_RETURN_NEXT(calls, PointerGetDatum(list_nth(replies, next)));
	SRF_RETURN_DONE(calls);
}

} // namespace queen::cluster
