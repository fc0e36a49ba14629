/*
 * worker_declaration.cpp: queen.worker_declare. See worker_declaration.h and README.md.
 *
 * Raises. Locks: the rows of the queues and groups that it changes, without waiting. Runs in backends.
 */
#include "admin/worker_declaration.h"

#include "admin/declarations.h"
#include "log/catalog/groups.h"
#include "server/calls/clipping.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/sql_call.h"
#include "server/clock.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

/* Unknown fields are refused, so a worker must be able to tell whether the server knows a newer one. */
constexpr int protocol_version = 2;

/* How soon a worker that has left its cron rules to another release looks whether that is still there. */
constexpr int64 deferral = 5 * USECS_PER_SEC;

/* A queue that the worker consumes. */
struct Source
{
	Name queue;
	Name group; /* empty for a work queue */
	bool any_kind;
	bool is_repeat;
	Datum start;
	Jsonb *options;
	Jsonb *defaults[2]; /* stored, by QueueKind */
};

void
read_defaults(Jsonb *given, Jsonb **defaults)
{
	constexpr JsonField kinds[] = {{"log", JSONBOID}, {"work", JSONBOID}};
	const char *name = given != nullptr ? json_excerpt(given) : "";
	NullableDatum fields[lengthof(kinds)];

	/* workers of 1.4 send these, which are the server's defaults */
	if (strcmp(name, "\"standard\"") == 0 || strcmp(name, "\"unlimited\"") == 0)
		return;
	json_object_read(given, "defaults", kinds, fields);
	for (const QueueKind kind : {QueueKind::log, QueueKind::work})
		if (Jsonb *of_kind = json_field_jsonb(fields[(int) kind]))
			defaults[(int) kind] = library_defaults_parse(kind, of_kind);
}

Source
read_source(const Declaration *declaration, Jsonb *given, Jsonb *const *defaults)
{
	constexpr JsonField source_fields[] = {{"queue", TEXTOID},	  {"group", TEXTOID},	 {"start", TEXTOID},
										   {"options", JSONBOID}, {"any_kind", BOOLOID}, {"repeat", BOOLOID},
										   {"defaults", JSONBOID}};
	NullableDatum fields[lengthof(source_fields)];
	const auto &[queue, group, start, options, any_kind, repeat, own_defaults] = fields;

	json_object_read(given, "an element of sources", source_fields, fields);
	if (!options.isnull && !JB_ROOT_IS_OBJECT(json_field_jsonb(options)))
		raise_invalid(errmsg("the options of a source must be a JSON object"));

	Source source = {json_field_name(queue, "queue"),
					 group.isnull ? Name{} : json_field_name(group, "group"),
					 DatumGetBool(any_kind.value),
					 repeat.isnull ? declaration->is_repeat : DatumGetBool(repeat.value),
					 start.value,
					 json_field_jsonb(options),
					 {defaults[0], defaults[1]}};

	read_defaults(json_field_jsonb(own_defaults), source.defaults);
	return source;
}

void
declare_queue(const Source *source, QueueKind kind, Jsonb *options)
{
	(void) sql_call("SELECT queen.declare_queue($1, $2, $3)",
					{{TEXTOID, name_datum(source->queue)},
					 {TEXTOID, CStringGetTextDatum(kind == QueueKind::work ? "work" : "log")},
					 {JSONBOID, options != nullptr ? JsonbPGetDatum(options) : jsonb_parse("{}")}});
}

/* At a repeat, "latest" means the worker's start: it must get what has been pushed since then. */
void
subscribe(const Declaration *declaration, const Source *source)
{
	const char *start = source->start != 0 ? TextDatumGetCString(source->start) : "earliest";

	if (source->is_repeat && strcmp(start, "latest") == 0)
		start = timestamptz_to_str(Min(declaration->worker.profile.started_at, GetCurrentTransactionStartTimestamp()));
	(void) sql_call("SELECT queen.subscribe($1, $2, $3)", {{TEXTOID, name_datum(source->queue)},
														   {TEXTOID, name_datum(source->group)},
														   {TEXTOID, CStringGetTextDatum(start)}});
}

/* Returns false if the queue is missing. A role that may not create it waits for its first message. */
bool
find_or_create(FunctionCallInfo fcinfo, const Declaration *declaration, const Source *source, QueueRow *row)
{
	const QueueKind kind = source->group.size > 0 ? QueueKind::log : QueueKind::work;

	check_queue_right(fcinfo, Right::consumer, source->queue, kind == QueueKind::log ? &source->group : nullptr);
	if (!queue_find(setting_tenant(), source->queue, row))
	{
		if (source->any_kind || declaration->on_node || !setting_auto_create)
			return false;
		if (OidIsValid(grantee_for("declare_queue", Right::producer, source->queue)))
			declare_queue(source, kind, nullptr);
		else if (kind == QueueKind::log)
			subscribe(declaration, source);
		else
			return false;
		queue_get(setting_tenant(), source->queue, row);
	}
	if (!source->any_kind)
		queue_declare_kind(row, kind);
	else if (row->kind == QueueKind::work)
		check_queue_right(fcinfo, Right::consumer, source->queue, nullptr);
	return true;
}

void
set_up_group(const Declaration *declaration, const Source *source, const QueueRow *row)
{
	Jsonb *defaults = source->defaults[(int) QueueKind::log];
	GroupRow group;

	if (!declaration->on_node && !group_find(row->queue_id, source->group, &group))
		subscribe(declaration, source);
	if (defaults != nullptr && group_find(row->queue_id, source->group, &group))
		(void) group_set_defaults(&group, defaults);
}

/* The options of a queue that has nothing but these. */
QueueOptions
options_alone(QueueKind kind, Jsonb *options)
{
	QueueRow alone = {.kind = kind};

	memset(alone.nulls, true, sizeof(alone.nulls));
	queue_options_merge(&alone, options);
	return alone.options;
}

/* One end of the range of delays may lie beyond the other end that an earlier release has declared. Then it moves both. */
Jsonb *
with_whole_range(const QueueRow *row, Jsonb *options)
{
	const bool has_base = jsonb_member(options, "retry_delay_base") != nullptr;
	const char *other = has_base ? "retry_delay_max" : "retry_delay_base";
	JsonbValue *end = jsonb_member(options, has_base ? "retry_delay_base" : "retry_delay_max");
	Jsonb *declared = queue_extra(row, declared_extra);

	if (end == nullptr || end->type == jbvNull || jsonb_member(options, other) != nullptr ||
		jsonb_member(declared, other) == nullptr)
		return options;

	const QueueOptions given = options_alone(row->kind, options);
	const QueueOptions range = options_alone(row->kind, declared);
	const bool lies_beyond =
		has_base ? given.retry_delay_base > range.retry_delay_max : given.retry_delay_max < range.retry_delay_base;

	return lies_beyond ? jsonb_with(options, other, json_of(end)) : options;
}

/* A repeat only fills gaps, as after the queue was dropped. */
void
declare_options(const Source *source, const QueueRow *row)
{
	Jsonb *declared = queue_extra(row, declared_extra);
	Jsonb *options = source->options;

	jsonb_each_member(options, [&](const char *name, const JsonbValue *value) {
		if (jsonb_member(declared, name) != nullptr ? source->is_repeat : value->type == jbvNull)
			options = jsonb_without(options, name);
	});
	if (JB_ROOT_COUNT(options) > 0)
		declare_queue(source, row->kind, with_whole_range(row, options));
}

void
declare_source(FunctionCallInfo fcinfo, Declaration *declaration, const Source *source)
{
	bool exists = false;
	QueueRow row;
	const bool is_served = declaration_try(declaration, {source->queue}, [&] {
		exists = find_or_create(fcinfo, declaration, source, &row);
		if (exists && row.kind == QueueKind::work)
			declaration_store_defaults(source->queue, row, source->defaults[(int) QueueKind::work]);
		else if (exists && source->group.size > 0)
			set_up_group(declaration, source, &row);
	});

	if (!is_served || source->options == nullptr || JB_ROOT_COUNT(source->options) == 0)
		return;
	(void) declaration_try(declaration, {source->queue}, [&] {
		if (exists)
			declare_options(source, &row);
		/* its error tells the worker why the options are not in force */
		else if (!source->any_kind && !declaration->on_node)
			declare_queue(source, source->group.size > 0 ? QueueKind::log : QueueKind::work, source->options);
	});
}

void
copy_text(std::span<char> to, NullableDatum field)
{
	const char *value = field.isnull ? "" : TextDatumGetCString(field.value);

	strlcpy(to.data(), value, (Size) clipped_length(value, (int) strlen(value), (int) to.size() - 1) + 1);
}

void
list_queues(WorkerProfile *profile, const LocalArray<Name> &queues)
{
	char *to = (char *) memset(profile->queues, 0, sizeof(profile->queues));

	profile->queue_count = queues.count;
	for (const Name queue : queues)
		if (queue.size + 1 < std::end(profile->queues) - to)
			to = (char *) memcpy(to, queue.data, (Size) queue.size) + queue.size + 1;
}

/* Thousands of new queues are created in several calls. The time counts from the first write, so that each gets on. */
bool
has_used_its_time(int64 *first_write)
{
	constexpr int64 max_time = 10 * USECS_PER_SEC;

	if (*first_write == 0 && TransactionIdIsValid(GetTopTransactionIdIfAny()))
		*first_write = monotonic_now();
	return *first_write != 0 &&
		   monotonic_now() - *first_write >
			   (StatementTimeout > 0 ? Min(max_time, (int64) StatementTimeout * 1000 / 3) : max_time);
}

void
declare(FunctionCallInfo fcinfo, Declaration *declaration, Jsonb *given)
{
	constexpr JsonField declaration_fields[] = {{"name", TEXTOID},	   {"host", TEXTOID},	   {"pid", INT4OID},
												{"library", TEXTOID},  {"version", TEXTOID},   {"slots", INT4OID},
												{"sources", JSONBOID}, {"defaults", JSONBOID}, {"cron", JSONBOID}};
	NullableDatum fields[lengthof(declaration_fields)];
	const auto &[name, host, pid, library, version, slots, sources, given_defaults, cron] = fields;
	WorkerProfile *profile = &declaration->worker.profile;
	LocalArray<Name> queues = {};
	Jsonb *defaults[2] = {};
	int64 first_write = 0;
	bool is_cut_short = false;

	json_object_read(given, "declaration", declaration_fields, fields);
	copy_text(profile->name, name);
	copy_text(profile->host, host);
	copy_text(profile->library, library);
	copy_text(profile->version, version);
	profile->pid = DatumGetInt32(pid.value);
	profile->slots = DatumGetInt32(slots.value);
	read_defaults(json_field_jsonb(given_defaults), defaults);
	for (Size kind = 0; kind < lengthof(defaults); kind++)
		profile->has_defaults[kind] = defaults[kind] != nullptr && JB_ROOT_COUNT(defaults[kind]) > 0;
	for (Jsonb *element : json_array_read(json_field_jsonb(sources), "sources"))
	{
		const Source source = read_source(declaration, element, defaults);

		queues.append(source.queue);
		if (source.group.size == 0)
			declaration->work_queues.append(source.queue);
		declaration->worker.uses_logs |= source.group.size > 0;
		is_cut_short = is_cut_short || has_used_its_time(&first_write);
		if (!is_cut_short)
			declare_source(fcinfo, declaration, &source);
	}
	list_queues(profile, queues);
	declaration->is_unfinished |= is_cut_short;
	if (!cron.isnull && !is_cut_short)
		declaration_set_rules(declaration, json_field_jsonb(cron));
}

void
write_rule_name(JsonWriter *out, RuleName rule)
{
	out->open(nullptr, '{');
	out->string("queue", {rule.queue.data, (Size) rule.queue.size});
	if (rule.name.size > 0)
		out->string("rule", {rule.name.data, (Size) rule.name.size});
}

} // namespace

void
declaration_note_error(Declaration *declaration, RuleName where, ErrorData *error)
{
	if (ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_DATA_EXCEPTION)
	{
		error->message = psprintf("queue \"%s\": %s", name_to_cstring(where.queue), error->message);
		if (where.name.size > 0)
			error->message = psprintf("cron rule \"%s\" of %s", name_to_cstring(where.name), error->message);
		ReThrowError(error);
	}
	declaration->is_unfinished |= error_is_passing(error);
	write_rule_name(&declaration->out, where);
	declaration->out.error(error);
	declaration->out.close('}');
}

/* queen.worker_declare(worker, declaration, options) returns json */
SQL_FUNCTION(queen_worker_declare)
{
	/* the last two have no effect here, but a worker may pass them in every call */
	constexpr JsonField option_fields[] = {{"repeat", BOOLOID},
										   {"uptime", INTERVALOID},
										   {"on_node", BOOLOID},
										   {"backend_pid", INT8OID},
										   {"state", TEXTOID}};
	NullableDatum options[lengthof(option_fields)];
	const auto &[repeat, uptime, on_node, backend_pid, state] = options;
	const TimestampTz now = GetCurrentTimestamp();
	Declaration declaration = {};
	RosterEntry *worker = &declaration.worker;
	JsonWriter *out = &declaration.out;
	bool is_new;

	guard_write("queen.worker_declare()");
	require_argument(fcinfo, 1, "declaration");
	json_object_read(PG_ARGISNULL(2) ? nullptr : PG_GETARG_JSONB_P(2), "options", option_fields, options, "option");
	declaration.is_repeat = DatumGetBool(repeat.value);
	declaration.on_node = DatumGetBool(on_node.value);
	if (!PG_ARGISNULL(0))
	{
		const WorkerNews news = {PG_GETARG_UUID_P(0),
								 declaration.is_repeat ? WorkerCallKind::other : WorkerCallKind::start};

		*worker = roster_enter(&news, &is_new);
	}
	if (worker->profile.started_at == 0)
		worker->profile.started_at =
			now - (uptime.isnull ? 0 : interval_in_range(DatumGetIntervalP(uptime.value), "uptime", 0, max_retention));
	out->begin();
	out->integer("protocol", protocol_version);
	out->flag("takes_progress", true);
	out->open("problems", '[');
	declare(fcinfo, &declaration, PG_GETARG_JSONB_P(1));
	out->close(']');
	out->open("removed", '[');
	for (const RuleName rule : declaration.removed)
	{
		write_rule_name(out, rule);
		out->close('}');
	}
	out->close(']');
	out->flag("done", !declaration.is_unfinished);
	out->close('}');
	roster_change(worker->key, [&](RosterEntry *entry) {
		/* a process may run its worker again */
		if (entry->stage == WorkerStage::stopped && !declaration.is_repeat)
		{
			entry->stage = WorkerStage::working;
			entry->gone_at = 0;
			entry->times = {};
		}
		entry->profile = worker->profile;
		entry->uses_logs |= worker->uses_logs;
		entry->declared_at = now;
		entry->declare_at = declaration.is_unfinished ? now : declaration.has_deferred ? now + deferral : 0;
	});
	return out->finish();
}

} // namespace queen
