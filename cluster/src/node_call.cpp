/*
 * node_call.cpp: see node_call.h.
 *
 * Raises. Waits for the node, under the watchdog. Runs in backends and workers.
 */
#include "node_call.h"

#include "node_list.h"
#include "quiet.h"
#include "session_memory.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

/* The arguments of queen_node.enter. */
struct Entry
{
	static constexpr Oid types[] = {INT4OID, INT8OID, UUIDOID, TEXTOID};
	NullableDatum values[lengthof(types)];
};

/* pg_monitor may call these without a tenant, so only the node can tell whether one is required. */
bool
spans_tenants(const char *name)
{
	return strcmp(name, "status") == 0 || strcmp(name, "list_problems") == 0 || strcmp(name, "throughput") == 0 ||
		   strcmp(name, "stat_history") == 0 || strcmp(name, "stat_problems") == 0;
}

Entry
entry_of(const NodeCall &call)
{
	const Datum tenant =
		queen_call(QueenFunction::tenant, {given(BoolGetDatum(call.has_tenant && !spans_tenants(call.name)))});
	const char *parent = GetConfigOption("queen.traceparent", false, false);
	Entry entry = {{given(Int32GetDatum(call.node)),
					call.epoch.isnull ? node_least_epoch(call.node) : call.epoch,
					{tenant, !call.has_tenant},
					null_datum}};

	if (parent != nullptr && parent[0] != '\0')
	{
		const char *state = GetConfigOption("queen.tracestate", false, false);

		entry.values[3] = given(
			CStringGetTextDatum(state != nullptr && state[0] != '\0' ? psprintf("%s\n%s", parent, state) : parent));
	}
	return entry;
}

void
add_row(CallResult *result)
{
	result->count++;
	if (result->store != nullptr)
		tuplestore_putvalues(result->store, result->row.columns, result->row.values, result->row.nulls);
}

/* The first column of send_NAME is the node's error, as SQLSTATE, message, detail and hint. */
ErrorData *
error_of_array(Datum failure)
{
	const char *parts[4];
	Datum *elements;
	int count;

	deconstruct_array(DatumGetArrayTypeP(failure), TEXTOID, -1, false, TYPALIGN_INT, &elements, nullptr, &count);
	Assert(count == lengthof(parts));
	for (size_t i = 0; i < lengthof(parts); i++)
		parts[i] = TextDatumGetCString(elements[i]);
	return make_error(MAKE_SQLSTATE(parts[0][0], parts[0][1], parts[0][2], parts[0][3], parts[0][4]), parts[1],
					  parts[2], parts[3]);
}

/* Call queen_node.call_NAME, with an argument for each of the function's. */
ErrorData *
call_by_name(const NodeCall &call, const Entry &entry, CallResult *result)
{
	const Function send = function_find("queen_proxy", psprintf("send_%s", call.name));
	const size_t count = call.arguments.size();
	NullableDatum arguments[FUNC_MAX_ARGS];
	WireRow *row = &result->row;
	TupleDesc columns = function_columns(send);
	ErrorData *refusal = nullptr;

	Assert(columns->natts - 1 == row->columns->natts - result->first);
	memcpy(arguments, call.arguments.data(), call.arguments.size_bytes());
	memcpy(arguments + count, entry.values, sizeof(entry.values));

	ErrorData *error = node_try_send(call.name, call.node, !call.changes, [&] {
		/* times and intervals travel as text */
		const int level = NewGUCNestLevel();

		if (DateStyle != USE_ISO_DATES)
			(void) set_config_option("datestyle", "ISO", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
		if (IntervalStyle != INTSTYLE_POSTGRES)
			(void) set_config_option("intervalstyle", "postgres", PGC_USERSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0,
									 false);
		function_each_row(
			send, {arguments, count + lengthof(entry.values)}, columns, [&](const Datum *values, const bool *nulls) {
				if (!nulls[0] || result->store == nullptr)
					MemoryContextSwitchTo(row->context);
				if (!nulls[0])
					refusal = error_of_array(values[0]);
				for (int i = 1; nulls[0] && i < columns->natts; i++)
				{
					const FormData_pg_attribute *column = TupleDescAttr(columns, i);

					row->nulls[result->first + i - 1] = nulls[i];
					if (!nulls[i])
						row->values[result->first + i - 1] = datumCopy(values[i], column->attbyval, column->attlen);
				}
				if (nulls[0])
					add_row(result);
			});
		AtEOXact_GUC(true, level);
	});

	return error != nullptr ? error : refusal;
}

Datum
pack(const NodeCall &call, const Entry &entry, bool may_create)
{
	const Routine *routine = call.routine;
	const Function function = function_find("queen_cluster", call.name);
	const Interval no_wait = {};
	StringInfoData out;

	wire_begin(&out);
	wire_put_string(&out, call.name);
	wire_put_integer(&out, milliseconds_now());
	wire_put_integer(&out, wire_byte_order);
	for (size_t i = 0; i < lengthof(entry.values); i++)
		wire_put(&out, Entry::types[i], entry.values[i]);
	wire_put_integer(&out, may_create ? 1 : 0);
	wire_put_string(&out, !routine_takes(routine)		? nullptr
						  : application_name[0] != '\0' ? application_name
														: "queen_cluster");
	for (size_t i = 0; i < call.arguments.size(); i++)
	{
		const bool is_done = routine->action == Action::pop && i == pop_ack;

		wire_put(&out, function.argument_types[i],
				 (int) i == routine->wait ? given(PointerGetDatum(&no_wait))
				 : is_done				  ? null_datum
										  : call.arguments[i]);
	}
	return wire_end(&out);
}

/* In all results of routines that take messages, the lease or receipt is the last uuid. */
int
token_column(TupleDesc columns)
{
	int column = columns->natts - 1;

	while (TupleDescAttr(columns, column)->atttypid != UUIDOID)
		column--;
	return column;
}

ErrorData *
unpack(const NodeCall &call, Datum reply, CallResult *result)
{
	WireRow *row = &result->row;
	WireReader in = wire_open(reply);
	const int code = (int) wire_get_integer(&in);

	if (code != 0 || result->store == nullptr)
		MemoryContextSwitchTo(row->context);
	if (code != 0)
	{
		const char *message = wire_get_string(&in);
		const char *detail = wire_get_string(&in);

		return make_error(code, message, detail, wire_get_string(&in));
	}
	if (wire_get_integer(&in) != row->columns->natts - result->first)
		ereport(ERROR, (errcode(ERRCODE_DATATYPE_MISMATCH),
						errmsg("node %d has returned other columns than expected", call.node),
						errhint("Install the same version of queen on proxy and node.")));

	const bool has_tokens = in.next < in.end && routine_takes(call.routine);
	const int token = has_tokens ? token_column(row->columns) : 0;
	const bool is_mixed = call.routine->action == Action::dequeue_any;
	int channel = has_tokens && !is_mixed ? hint_channel_of(call.arguments[0]) : all_channels;

	while (in.next < in.end)
	{
		CHECK_FOR_INTERRUPTS();
		wire_get_row(&in, row, result->first);
		add_row(result);
		if (has_tokens && !row->nulls[token])
		{
			if (is_mixed)
				channel = hint_channel_of(given(row->values[result->first]));
			quiet_note_token(row->values[token], channel);
		}
	}
	return nullptr;
}

/* Call queen_node.serve, or the cheaper serve_value. */
ErrorData *
call_packed(const NodeCall &call, const Entry &entry, bool may_create, CallResult *result)
{
	const Function send = function_find("queen_proxy", result->store != nullptr ? "send_packed" : "send_for_value");
	const NullableDatum arguments[] = {given(Int32GetDatum(call.node)), given(pack(call, entry, may_create))};
	ErrorData *refusal = nullptr;
	ErrorData *error = node_try_send(call.name, call.node, false, [&] {
		function_each_row(send, arguments, function_columns(send),
						  [&](const Datum *values, const bool *) { refusal = unpack(call, values[0], result); });
	});

	pfree(DatumGetPointer(arguments[1].value));
	return error != nullptr ? error : refusal;
}

/* A queue that the node lacks is created on all nodes first, so that its name has one kind. */
ErrorData *
call_routine(const NodeCall &call, const Entry &entry, CallResult *result)
{
	const Action action = call.routine->action;
	ErrorData *error = call_packed(call, entry, false, result);

	if (error == nullptr || error->sqlerrcode != errcode_unknown_on_node || !routine_adds(call.routine))
		return error;
	(void) proxy_function_call(
		"spread_kind", {call.arguments[0],
						{CStringGetTextDatum(action == Action::push ? "log" : "work"), action == Action::schedule},
						given(CStringGetTextDatum(call.name))});
	return call_packed(call, entry, true, result);
}

/* queen_proxy.NAME(node, arguments, epoch) returns setof queen_proxy.NAME_row */
Datum
call_from_sql(FunctionCallInfo fcinfo, bool changes, bool has_tenant)
{
	check_version();

	const char *name = get_func_name(fcinfo->flinfo->fn_oid);
	/* the views show an admin its own tenant, and pg_monitor all */
	const bool is_admins_view =
		strstr(name, "pg_stat_queen_") == name && !has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_STATS);
	const NodeCall call = {name,
						   routine_find(name),
						   changes,
						   has_tenant || is_admins_view,
						   {fcinfo->args + 1, (size_t) PG_NARGS() - 2},
						   node_argument(fcinfo),
						   fcinfo->args[PG_NARGS() - 1]};
	const auto *set = (const ReturnSetInfo *) fcinfo->resultinfo;

	InitMaterializedSRF(fcinfo, 0);

	CallResult result = {wire_row(set->setDesc), 1, set->setResult};

	result.row.values[0] = Int32GetDatum(call.node);
	result.row.nulls[0] = false;
	if (ErrorData *error = node_call(call, &result))
		raise_error(error);
	return (Datum) 0;
}

} // namespace

ErrorData *
node_call(const NodeCall &call, CallResult *result)
{
	const Entry entry = entry_of(call);
	const int64 rows_before = result->count;
	std::span<QuietStamp> stamps;

	if (call.changes)
		guard_change(call.name);
	if (!call.epoch.isnull && DatumGetInt64(call.epoch.value) < news_of(call.node).least_epoch)
		return make_error(errcode_wrong_node, psprintf("buckets of node %d have moved", call.node), nullptr, nullptr);

	ErrorData *error = node_check_version(call.node);

	if (error == nullptr && call.routine != nullptr)
	{
		stamps = quiet_stamps_of(call.routine, call.node, call.arguments);
		error = call_routine(call, entry, result);
	}
	else if (error == nullptr)
		error = call_by_name(call, entry, result);
	/* the server may have become a standby, or have been replaced */
	if (error != nullptr && (error->sqlerrcode == ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE ||
							 error->sqlerrcode == ERRCODE_READ_ONLY_SQL_TRANSACTION))
		(void) route_forget(call.node);
	if (error != nullptr && error->sqlerrcode == errcode_refusal)
	{
		error->sqlerrcode = ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE;
		remember(Topic::refusal, 0, string_hash(error->message));
	}
	if (error != nullptr)
		return error;
	for (const QuietStamp &stamp : stamps)
		quiet_note(result->count == rows_before ? stamp : QuietStamp{stamp.place, ~stamp.value});
	if (call.changes)
		quiet_end(call.routine, call.node, call.arguments);
	return nullptr;
}

bool
is_refusal(const char *message)
{
	/* the proxy raises the first itself, on its way to any node */
	return strcmp(message, "queen.tenant is not set") == 0 || recall(Topic::refusal, 0, -1) == string_hash(message);
}

/* queen_proxy.is_refusal(message) returns boolean; strict */
SQL_FUNCTION(queen_cluster_is_refusal)
{
	PG_RETURN_BOOL(is_refusal(text_to_cstring(PG_GETARG_TEXT_PP(0))));
}

/* queen_proxy.is_packed(name) returns boolean; strict. Only the install script calls it. */
SQL_FUNCTION(queen_cluster_is_packed)
{
	PG_RETURN_BOOL(routine_find(text_to_cstring(PG_GETARG_TEXT_PP(0))) != nullptr);
}

SQL_FUNCTION(queen_cluster_ask)
{
	return call_from_sql(fcinfo, false, false);
}

SQL_FUNCTION(queen_cluster_ask_for_tenant)
{
	return call_from_sql(fcinfo, false, true);
}

SQL_FUNCTION(queen_cluster_change)
{
	return call_from_sql(fcinfo, true, false);
}

SQL_FUNCTION(queen_cluster_change_for_tenant)
{
	return call_from_sql(fcinfo, true, true);
}

} // namespace queen::cluster
