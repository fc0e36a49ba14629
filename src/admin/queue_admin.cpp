/*
 * queue_admin.cpp: queen.create_queue, declare_queue, configure, list_options.
 *
 * Raises. Locks: a queue's row while its options change. Runs in backends.
 */
#include "admin/declarations.h"
#include "log/catalog/groups.h"
#include "queue/queues.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"
#include "server/calls/result_rows.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

QueueKind
kind_argument(FunctionCallInfo fcinfo, int argno)
{
	char *kind;

	require_argument(fcinfo, argno, "kind");
	kind = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (strcmp(kind, "work") == 0)
		return QueueKind::work;
	if (strcmp(kind, "log") != 0)
		raise_invalid(errmsg("invalid queue kind \"%s\"", excerpt(kind)), errhint("Valid kinds are log and work."));
	return QueueKind::log;
}

void
ensure_kind(Name name, QueueKind kind, bool may_create, QueueRow *row)
{
	queue_ensure(setting_tenant(), name, may_create, row, kind);
	/* whoever declares a log confirms a timer's guess */
	if (kind == QueueKind::log && queue_guessed_messages(row) >= 0)
	{
		if (queue_lock_briefly(setting_tenant(), name, row))
			queue_set_guessed_messages(row, -1);
		queue_ensure(setting_tenant(), name, may_create, row, kind);
	}
	queue_declare_kind(row, kind);
}

void
configure(Name name, Jsonb *options, QueueRow *row)
{
	if (!queue_lock(setting_tenant(), name, row))
		raise_unknown_queue(name);
	declaration_overrule(row, queue_options_edited(row, options));
	queue_write_options(row);
}

Jsonb *
options_argument(FunctionCallInfo fcinfo, int argno)
{
	require_argument(fcinfo, argno, "options");
	return PG_GETARG_JSONB_P(argno);
}

bool
is_empty(const Jsonb *options)
{
	return JB_ROOT_IS_OBJECT(options) && JB_ROOT_COUNT(options) == 0;
}

/* consumer is the role through which the caller may consume from the queue. Returns false if the queue has gone. */
bool
declare_one_queue(Name name, QueueKind kind, Jsonb *options, Oid consumer)
{
	QueueRow row;
	const bool existed = queue_find(setting_tenant(), name, &row);

	ensure_kind(name, kind, setting_auto_create, &row);
	options = queue_options_edited(&row, options);

	const int64 queue_id = row.queue_id;
	const bool is_new = !existed && row.own && OidIsValid(consumer);
	const bool may_delete =
		is_new || declaration_is_own(&row) || OidIsValid(grantee_for("configure", Right::admin, name));

	/* a call that changes nothing locks nothing, so many can start at once, and beside an open migration */
	if (QueueRow copy = row; is_new || declaration_merge(&copy, options, may_delete, false))
		if (!queue_lock(setting_tenant(), name, &row) || row.queue_id != queue_id)
			return false;
	if (is_new)
		declaration_begin(&row, consumer);
	if (declaration_merge(&row, options, may_delete, true) || is_new)
		queue_write_options(&row);
	return true;
}

} // namespace

/* queen.create_queue(queue, kind, options jsonb) returns void */
SQL_FUNCTION(queen_create_queue)
{
	Name name;
	QueueRow row;
	QueueKind kind;
	Jsonb *options;

	guard_write("queen.create_queue()");
	name = queue_argument(fcinfo, Right::admin);
	kind = kind_argument(fcinfo, 1);
	options = options_argument(fcinfo, 2);
	ensure_kind(name, kind, true, &row);
	/* without options, a repeated call writes nothing */
	if (!is_empty(options))
		configure(name, options, &row);
	PG_RETURN_VOID();
}

/* queen.declare_queue(queue, kind, options jsonb) returns void */
SQL_FUNCTION(queen_declare_queue)
{
	guard_write("queen.declare_queue()");

	const Name name = queue_argument(fcinfo, Right::producer);
	const QueueKind kind = kind_argument(fcinfo, 1);
	Jsonb *options = options_argument(fcinfo, 2);
	const Oid consumer = grantee_for(kind == QueueKind::work ? "dequeue" : "pop", Right::consumer, name);

	if (!is_empty(options) && !OidIsValid(consumer))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to declare options of queue \"%s\"", name_to_cstring(name)),
						errdetail("That needs the rights of a producer and of a consumer, for all consumer groups.")));
	while (!declare_one_queue(name, kind, options, consumer))
		CHECK_FOR_INTERRUPTS();
	PG_RETURN_VOID();
}

/*
 * queen_node.settle_kind(queue, kind, routine) returns text: the queue's kind, or null. With a kind, it creates a missing
 * queue. The caller needs the right to the routine, which would create the queue too.
 */
SQL_FUNCTION(queen_node_settle_kind)
{
	const Name name = name_argument(fcinfo, 0, "queue");
	const char *routine = name_to_cstring(name_argument(fcinfo, 2, "routine"));
	bool creates = false;
	QueueRow row;

	guard_write("queen_node.settle_kind()");
	for (const char *prefix : {"push", "enqueue", "schedule", "declare", "create"})
		creates |= strncmp(routine, prefix, strlen(prefix)) == 0;
	if (!creates || !OidIsValid(grantee_for(routine, Right::producer, name)))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for queue \"%s\"", name_to_cstring(name))));
	if (!queue_find(setting_tenant(), name, &row))
	{
		if (PG_ARGISNULL(1) || !setting_auto_create)
			PG_RETURN_NULL();
		queue_ensure(setting_tenant(), name, true, &row, kind_argument(fcinfo, 1));
	}
	return row.values[queue_col_kind];
}

/* queen.configure(queue, options jsonb) returns jsonb */
SQL_FUNCTION(queen_configure)
{
	Name name;
	QueueRow row;

	guard_write("queen.configure()");
	name = queue_argument(fcinfo, Right::admin);
	configure(name, options_argument(fcinfo, 1), &row);
	return queue_options_jsonb(&row);
}

/* queen.list_options(queue, consumer_group, options) returns setof (name, value, source, application, library, server) */
SQL_FUNCTION(queen_list_options)
{
	const Name group_name = PG_ARGISNULL(1) ? Name{} : name_argument(fcinfo, 1, "consumer_group");
	const Name name = queue_argument(fcinfo, Right::consumer, PG_ARGISNULL(1) ? nullptr : &group_name);
	GroupRow group = {};
	QueueRow row;

	if (!PG_ARGISNULL(2) && !is_empty(PG_GETARG_JSONB_P(2)))
		raise_invalid(errmsg("queen.list_options() has no options"), errhint("Leave out the argument options."));
	queue_get(setting_tenant(), name, &row);
	if (!PG_ARGISNULL(1))
	{
		queue_check_kind(&row, QueueKind::log, hint_for_groups);
		if (!group_find(row.queue_id, group_name, &group))
			raise_unknown_group(row.name, group_name);
		queue_options_add_defaults(&row, group.library_defaults);
	}

	const QueueRow untouched = {.kind = row.kind, .options = {.of_work_queue = row.kind == QueueKind::work}};
	Jsonb *server = DatumGetJsonbP(queue_options_jsonb(&untouched));
	Jsonb *library =
		library_defaults_print(PG_ARGISNULL(1) ? queue_extra(&row, library_extra) : group.library_defaults);
	Jsonb *declared = queue_extra(&row, declared_extra);
	const auto cell = [](JsonbValue *value) {
		return value == nullptr ? Cell(nullptr) : datum_cell(JsonbPGetDatum(JsonbValueToJsonb(value)));
	};

	InitMaterializedSRF(fcinfo, 0);
	jsonb_each_member(DatumGetJsonbP(queue_options_jsonb(&row)), [&](const char *option, JsonbValue *value) {
		const auto comes_from = [&](Jsonb *layer) {
			return jsonb_member(layer, option) != nullptr &&
				   strcmp(json_of(jsonb_member(layer, option)), json_of(value)) == 0;
		};
		const char *source = declaration_source(&row, option);

		if (source == nullptr)
			source = comes_from(library) ? "library" : "server";
		put_row(fcinfo, {option, cell(value), source, cell(jsonb_member(declared, option)),
						 cell(jsonb_member(library, option)), cell(jsonb_member(server, option))});
	});
	return (Datum) 0;
}

} // namespace queen
