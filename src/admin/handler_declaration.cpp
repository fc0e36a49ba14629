/*
 * handler_declaration.cpp: queen.declare_handler and queen.drop_handler.
 *
 * Raises. Locks: the queue's handlers; what creating its queue or group locks. Runs in backends.
 */

#include "handlers/target.h"
#include "server/calls/json_fields.h"
#include "server/calls/sql_call.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

enum Option : int
{
	option_workers,
	option_max_messages,
	option_timeout,
	option_role,
	option_start,
	option_defaults,
	option_retries,
	option_count,
};

constexpr JsonField handler_option_fields[option_count] = {
	{"workers", INT4OID}, {"max_messages", INT4OID}, {"timeout", INTERVALOID}, {"role", TEXTOID, true},
	{"start", TEXTOID},	  {"defaults", TEXTOID},	 {"retries", TEXTOID}};

constexpr int32 max_workers = 1000;
constexpr int32 default_batch = 100;
constexpr int32 max_batch = 10000;

[[noreturn]] void
raise_bad_option(const char *message, const char *hint)
{
	raise_invalid(errmsg("%s", message), errhint("%s", hint));
}

/* The guide of 1.4 has this option in its examples. */
void
check_defaults_option(NullableDatum option)
{
	if (const char *value = option.isnull ? "1.4" : TextDatumGetCString(option.value); strcmp(value, "1.4") != 0)
		raise_bad_option(psprintf("invalid value for option \"defaults\": \"%s\"", excerpt(value)),
						 "The option is no longer needed. Leave it out.");
}

/* Programs of 1.4 pass this option, too. The queue's options decide. */
void
check_retries_option(const HandlerRow *row, NullableDatum option)
{
	if (json_option_choice(option, "retries", {"queue", "standard", "unlimited"}) == 2 && !row->is_of_log())
		raise_bad_option("unlimited retries are only for a log", "Name a consumer group, or leave the option out.");
}

void
set_options(HandlerRow *row, const HandlerSignature *signature, const NullableDatum *options)
{
	row->workers = json_option_count(options[option_workers], "workers", max_workers, 1);
	row->max_messages = json_option_count(options[option_max_messages], "max_messages", max_batch,
										  signature->is_array ? default_batch : 1);
	if (row->max_messages > 1 && !signature->is_array)
		raise_bad_option(psprintf("function %s takes one message at a time", handler_function_text(row)),
						 "For option \"max_messages\", it must take an array, such as jsonb[].");
	if (!options[option_start].isnull && !row->is_of_log())
		raise_bad_option("option \"start\" is only for a log", "Name a consumer group, or leave the option out.");
	if (!options[option_timeout].isnull)
		row->timeout = interval_in_range(DatumGetIntervalP(options[option_timeout].value), "timeout",
										 USECS_PER_SEC / 10, PG_INT64_MAX / 2);
	if (row->timeout > setting_max_handler_timeout * USECS_PER_SEC)
		raise_bad_option(psprintf("timeout %s is longer than queen.max_handler_timeout", interval_text(row->timeout)),
						 psprintf("The limit is %s. A superuser can raise it, also for one role.",
								  interval_text(setting_max_handler_timeout * USECS_PER_SEC)));
	row->role = options[option_role].isnull ? GetUserNameFromId(GetUserId(), false)
											: name_to_cstring(json_field_name(options[option_role], "role"));
	if (!member_can_set_role(GetUserId(), get_role_oid(row->role, false)))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied to run a handler as role \"%s\"", row->role),
						errhint("You must be able to SET ROLE to it.")));
}

/* As in queen.pop, a log's only group need not be named. */
const char *
group_argument(FunctionCallInfo fcinfo, int argno, Name queue, bool suggests_log)
{
	QueueRow row;

	if (!PG_ARGISNULL(argno))
		return name_to_cstring(name_argument(fcinfo, argno, "consumer_group"));
	return (queue_find(setting_tenant(), queue, &row) && queue_guessed_messages(&row) < 0 ? row.kind == QueueKind::log
																						  : suggests_log)
			   ? "default"
			   : "";
}

bool
is_own_handler(const HandlerRow &row)
{
	const Oid role = get_role_oid(row.role, true);

	return OidIsValid(role) && member_can_set_role(GetUserId(), role);
}

bool
is_admin_of(Name queue)
{
	return role_may_call(GetUserId(), "drop_queue", Right::admin, queue);
}

void
check_may_change(const HandlerRow *row)
{
	if (!is_own_handler(*row) && !is_admin_of(name_from_cstring(row->queue)))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("the handler of queue \"%s\" belongs to another role", row->queue),
						errhint("Only that role, or an admin of the queue, may replace or drop it.")));
}

/* A role that may not create a work queue waits for its first job. */
void
create_source(const HandlerRow *row, NullableDatum start)
{
	const Name name = name_from_cstring(row->queue);
	QueueRow queue;
	GroupRow group;
	const bool exists = queue_find(&row->tenant, name, &queue);

	if (row->is_of_log() && (!exists || (queue.kind == QueueKind::log &&
										 !group_find(queue.queue_id, name_from_cstring(row->group), &group))))
		(void) sql_call("SELECT queen.subscribe($1, $2, $3)",
						{{TEXTOID, name_datum(name)},
						 {TEXTOID, CStringGetTextDatum(row->group)},
						 {TEXTOID, start.isnull ? CStringGetTextDatum("earliest") : start.value}});
	else if (!exists && setting_auto_create && role_may_call(GetUserId(), "declare_queue", Right::producer, name))
		(void) sql_call("SELECT queen.declare_queue($1, 'work')", {{TEXTOID, name_datum(name)}});
	else if (exists && !row->is_of_log() && queue_guessed_messages(&queue) >= 0)
		queue_declare_kind(&queue, QueueKind::work);
}

bool
is_same(const HandlerRow &a, const HandlerRow &b)
{
	const auto names = {&HandlerRow::schema, &HandlerRow::function, &HandlerRow::argument,
						&HandlerRow::owner,	 &HandlerRow::role,		&HandlerRow::search_path};

	return std::ranges::all_of(names, [&](auto name) { return strcmp(a.*name, b.*name) == 0; }) &&
		   a.workers == b.workers && a.max_messages == b.max_messages && a.timeout == b.timeout;
}

/* A new handler without a group may have been meant to replace another, and would handle each message a second time. */
void
check_omitted_group(const HandlerRow &row, Name name)
{
	QueueRow queue;

	if (!row.is_of_log() || !queue_find(&row.tenant, name, &queue))
		return;
	group_check_is_first(&queue, name_from_cstring(row.group));
	for (const HandlerRow &other : handlers_read(&row.tenant, &name))
		if (is_own_handler(other) && strcmp(handler_function_text(&other), handler_function_text(&row)) == 0)
			raise_wrong_state(
				errmsg("function %s already handles group \"%s\" of queue \"%s\"", handler_function_text(&row),
					   other.group, row.queue),
				errhint("Pass that consumer_group to replace its handler, or 'default' to add a second one."));
}

} // namespace

/* queen.declare_handler(queue, handler, consumer_group, options) returns boolean */
SQL_FUNCTION(queen_declare_handler)
{
	guard_write("queen.declare_handler()");

	const Name queue = name_argument(fcinfo, 0, "queue");
	HandlerRow row = {.tenant = *setting_tenant(),
					  .queue = name_to_cstring(queue),
					  .search_path = pstrdup(namespace_search_path),
					  .declared_at = GetCurrentTimestamp()};
	NullableDatum options[option_count];
	HandlerTarget target;
	HandlerRow before;

	require_argument(fcinfo, 1, "handler");
	json_object_read(json_field_jsonb(fcinfo->args[3]), "options", handler_option_fields, options, "option");
	check_defaults_option(options[option_defaults]);

	const HandlerSignature *signature = handler_set_function(&row, PG_GETARG_OID(1));

	row.group = group_argument(fcinfo, 2, queue, signature->input == HandlerInput::message);
	if (PG_ARGISNULL(3) && row.group[0] == '{' && (row.group[1] == '}' || strchr(row.group, '"') != nullptr))
		raise_bad_option(psprintf("consumer group %s looks like options", row.group),
						 "Write options => '{...}'. If the group does have this name, pass '{}' as the options.");
	set_options(&row, signature, options);
	check_retries_option(&row, options[option_retries]);
	raise_if_obstacle(handler_check_rights(&row, &target));

	const bool exists = handler_find(&row.tenant, queue, name_from_cstring(row.group), &before, true);

	if (!exists && PG_ARGISNULL(2))
		check_omitted_group(row, queue);
	create_source(&row, options[option_start]);
	raise_if_obstacle(handler_resolve(&row, &target));
	if (!exists)
		random_bytes(&row.id, sizeof(row.id));
	else if (is_same(row, before))
		PG_RETURN_BOOL(false);
	else
	{
		check_may_change(&before);
		row.id = before.id;
		row.tid = before.tid;
	}
	handler_store(&row);
	if (!setting_preloaded())
		ereport(NOTICE, (errmsg("queen is not preloaded, so the handler runs only in CALL queen.run_handlers()"),
						 errhint("Add queen to shared_preload_libraries.")));
	PG_RETURN_BOOL(true);
}

/* queen.drop_handler(queue, consumer_group, options) returns boolean */
SQL_FUNCTION(queen_drop_handler)
{
	guard_write("queen.drop_handler()");
	check_no_options(fcinfo);

	const Name queue = name_argument(fcinfo, 0, "queue");
	const Name group = name_from_cstring(group_argument(fcinfo, 1, queue, true));
	HandlerRow row;
	const auto find = [&](const char *of) {
		return handler_find(setting_tenant(), queue, name_from_cstring(of), &row, true);
	};

	/* a role that has lost the queue can still drop its handler */
	if (!is_admin_of(queue) && !role_may_call(GetUserId(), "worker_take", Right::consumer, queue, &group) &&
		std::ranges::none_of(handlers_read(setting_tenant(), &queue), is_own_handler))
		ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						errmsg("permission denied for queue \"%s\"", name_to_cstring(queue))));
	/* a handler of jobs may have been waiting for a queue that became a log */
	if (!(PG_ARGISNULL(1) && find("")) && !find(group.data))
	{
		if (std::ranges::any_of(handlers_read(setting_tenant(), &queue), is_own_handler))
			ereport(NOTICE, (errmsg("queue \"%s\" has no handler for group \"%s\"", name_to_cstring(queue), group.data),
							 errhint("Pass the consumer_group that pg_stat_queen_handlers shows.")));
		PG_RETURN_BOOL(false);
	}
	check_may_change(&row);
	handler_delete(&row);
	PG_RETURN_BOOL(true);
}

} // namespace queen
