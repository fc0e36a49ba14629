/*
 * capture.cpp: reading and storing captures. See capture.h.
 *
 * Raises. Locks: those of CREATE TRIGGER and DROP TRIGGER when it writes. Runs in backends.
 */
#include "capture/capture.h"

#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/uuids.h"
#include "server/catalog_scan.h"
#include "server/settings.h"

namespace queen
{

namespace
{

constexpr int32 max_capture_partitions = 10000;

/* Triggers fire in the order of their names, and this one must see what the others have written. */
constexpr const char *truncate_trigger_name = "zz_queen_capture";

/* Call visit(row, tuple, descriptor) for the triggers that call queen.capture(), and have this value in a column. */
template <typename Visit>
void
each_trigger(Oid index, AttrNumber column, Oid value, Visit visit, Snapshot snapshot = nullptr)
{
	const Oid function = capture_function();
	const auto visit_if_ours = [&](HeapTuple tuple, TupleDesc columns) {
		if (const auto row = (Form_pg_trigger) GETSTRUCT(tuple); row->tgfoid == function)
			visit(row, tuple, columns);
	};

	catalog_each(TriggerRelationId, index, {{column, value}}, visit_if_ours, snapshot);
}

LocalArray<ColumnAlias>
aliases_option(Jsonb *given)
{
	LocalArray<ColumnAlias> aliases = {};
	bool is_valid = given == nullptr || JB_ROOT_IS_OBJECT(given);

	if (given != nullptr && is_valid)
		jsonb_each_member(given, [&](const char *old_name, JsonbValue *value) {
			is_valid &= value->type == jbvString && old_name[0] != '\0' && strlen(old_name) < NAMEDATALEN;
			if (is_valid)
				aliases.append({old_name, pnstrdup(value->val.string.val, (Size) value->val.string.len)});
		});
	if (!is_valid)
		raise_invalid(errmsg("invalid value for option \"renamed\": %s", json_excerpt(given)),
					  errhint("Give an object that maps former names of columns to their present ones."));
	return aliases;
}

void
read_options(Capture *capture, Jsonb *options, bool is_stored)
{
	static constexpr JsonField fields[] = {{"operations", JSONBOID, true},
										   {"columns", JSONBOID, true},
										   {"where", TEXTOID, true},
										   {"key", JSONBOID},
										   {"partition_by", JSONBOID},
										   {"partitions", INT4OID},
										   {"old", BOOLOID},
										   {"truncate_event", BOOLOID},
										   {"actor", TEXTOID},
										   {"renamed", JSONBOID},
										   {"former_names", JSONBOID}};
	NullableDatum values[lengthof(fields)];
	auto &[operations, columns, where, key, partition_by, partitions, old, truncate_event, actor, renamed,
		   former_names] = values;

	former_names = {0, true};
	json_object_read(options, "options", std::span(fields).first(lengthof(fields) - !is_stored), values, "option");
	capture->operations = names_option(operations, "operations");
	for (const char *operation : capture->operations)
		(void) json_option_choice({CStringGetTextDatum(operation), false}, "operations",
								  {"insert", "update", "delete", "truncate"});
	capture->columns = names_option(columns, "columns");
	capture->where = where.isnull ? nullptr : TextDatumGetCString(where.value);
	capture->key = names_option(key, "key");
	if (!partition_by.isnull)
		capture->partition_by = names_option(partition_by, "partition_by");
	capture->partitions = json_option_count(partitions, "partitions", max_capture_partitions, capture->partitions);
	capture->old = json_option_flag(old);
	capture->truncate_event = json_option_flag(truncate_event);
	capture->actor = actor.isnull ? nullptr : name_to_cstring(json_field_name(actor, "actor"));
	/* a declaration that each deployment repeats must not take a name from the consumers */
	if (!renamed.isnull)
		capture->renamed = aliases_option(json_field_jsonb(renamed));
	capture->former_names = names_option(former_names, "former_names");
}

/* The arguments are the queue, the options and the tenant. */
Capture
read_trigger(Form_pg_trigger row, HeapTuple tuple, TupleDesc descriptor)
{
	Capture capture = {row->tgrelid, row->oid, pstrdup(NameStr(row->tgname)), row->tgenabled};
	bool is_null;
	const char *queue = VARDATA_ANY(DatumGetByteaPP(heap_getattr(tuple, Anum_pg_trigger_tgargs, descriptor, &is_null)));
	const char *options = row->tgnargs == 3 ? queue + strlen(queue) + 1 : nullptr;

	if (options != nullptr && parse_tenant(options + strlen(options) + 1, &capture.tenant))
		read_options(&capture, DatumGetJsonbP(jsonb_parse(options)), true);
	if (capture.partitions == 0 || capture.partition_by.count == 0 || capture.former_names.count % 2 != 0 ||
		row->tgdeferrable || !TRIGGER_FOR_AFTER(row->tgtype))
		ereport(ERROR, (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
						errmsg("trigger \"%s\" is not a valid capture", capture.trigger_name),
						errhint("Use queen.declare_capture() instead of CREATE TRIGGER.")));
	capture.table = row->tgrelid;
	capture.queue = name_to_cstring(name_from_text(cstring_to_text(queue), "queue"));
	if (OidIsValid(row->tgparentid))
	{
		const Capture parent = capture_of_trigger(row->tgparentid);

		capture.source = parent.source;
		capture.trigger = parent.trigger;
	}
	return capture;
}

void
create_trigger(Oid table, const char *name, int16 events, List *arguments, char firing)
{
	CreateTrigStmt *statement = makeNode(CreateTrigStmt);

	statement->replace = true;
	statement->trigname = pstrdup(name);
	statement->funcname = list_make2(makeString(pstrdup("queen")), makeString(pstrdup("capture")));
	statement->args = arguments;
	statement->row = events != TRIGGER_TYPE_TRUNCATE;
	statement->timing = statement->row ? TRIGGER_TYPE_AFTER : TRIGGER_TYPE_BEFORE;
	statement->events = events;
	(void) CreateTriggerFiringOn(statement, nullptr, table, InvalidOid, InvalidOid, InvalidOid, capture_function(),
								 InvalidOid, nullptr, false, false, firing);
	CommandCounterIncrement();
}

} // namespace

Names
names_option(NullableDatum option, const char *name)
{
	Jsonb *given = json_field_jsonb(option);
	Names names = {};

	if (given == nullptr)
		return names;

	const bool is_array = JB_ROOT_IS_ARRAY(given) && !JB_ROOT_IS_SCALAR(given) && JB_ROOT_COUNT(given) > 0;

	for (Jsonb *element : is_array ? json_array_read(given, name) : std::span(&given, 1))
	{
		JsonbValue value;

		if (!JsonbExtractScalar(&element->root, &value) || value.type != jbvString)
			raise_invalid(errmsg("invalid value for option \"%s\": %s", name, json_excerpt(given)),
						  errhint("Give an array of one or more strings."));
		names.append(pnstrdup(value.val.string.val, (Size) value.val.string.len));
	}
	return names;
}

void
append_names(StringInfo out, const char *option, const Names &names)
{
	for (int i = 0; i < names.count; i++)
		appendStringInfo(out, "%s%s%s", i == 0 ? psprintf(", \"%s\": [", option) : ", ", json_string(names.items[i]),
						 i == names.count - 1 ? "]" : "");
}

bool
Capture::is_into(const pg_uuid_t *of_tenant, const char *name) const
{
	return strcmp(queue, name) == 0 && memcmp(&tenant, of_tenant, UUID_LEN) == 0;
}

Oid
capture_function()
{
	return GetSysCacheOid3(PROCNAMEARGSNSP, Anum_pg_proc_oid, CStringGetDatum("capture"),
						   PointerGetDatum(buildoidvector(nullptr, 0)),
						   ObjectIdGetDatum(get_namespace_oid("queen", true)));
}

void
capture_read_options(Capture *capture, Jsonb *options)
{
	read_options(capture, options, false);
}

const char *
capture_options_text(const Capture &capture)
{
	StringInfo out = makeStringInfo();

	appendStringInfo(out, "{\"partitions\": %d", capture.partitions);
	append_names(out, "partition_by", capture.partition_by);
	append_names(out, "operations", capture.operations);
	append_names(out, "columns", capture.columns);
	append_names(out, "key", capture.key);
	append_names(out, "former_names", capture.former_names);
	if (capture.where != nullptr)
		appendStringInfo(out, ", \"where\": %s", json_string(capture.where));
	if (capture.actor != nullptr)
		appendStringInfo(out, ", \"actor\": %s", json_string(capture.actor));
	for (const ColumnAlias &alias : capture.renamed)
		appendStringInfo(out, "%s%s: %s%s", &alias == capture.renamed.begin() ? ", \"renamed\": {" : ", ",
						 json_string(alias.old_name), json_string(alias.name),
						 &alias + 1 == capture.renamed.end() ? "}" : "");
	appendStringInfoString(out, capture.truncate_event ? ", \"truncate_event\": true" : "");
	appendStringInfoString(out, capture.old ? ", \"old\": true}" : "}");
	return out->data;
}

const char *
capture_listed_options(Capture capture)
{
	const Names stored = std::exchange(capture.columns, {});

	for (const char *name : stored)
		if (has_stored_column(capture.source, name))
			capture.columns.append(name);
	/* no columns would mean all */
	if (stored.count > 0 && capture.columns.count == 0)
		capture.columns = capture.partition_by;
	capture.former_names = {};
	return capture_options_text(capture);
}

LocalArray<Capture>
captures_of(Oid table)
{
	LocalArray<Capture> captures = {};

	each_trigger(TriggerRelidNameIndexId, Anum_pg_trigger_tgrelid, table, [&](Form_pg_trigger row, auto... rest) {
		if (TRIGGER_FOR_ROW(row->tgtype))
			captures.append(read_trigger(row, rest...));
	});
	return captures;
}

LocalArray<Capture>
captures_affected(Oid table)
{
	LocalArray<Capture> captures = {};
	const ListCell *cell;

	if (OidIsValid(table))
		foreach (cell, find_all_inheritors(table, NoLock, nullptr))
			for (const Capture &capture : captures_of(lfirst_oid(cell)))
				if (lfirst_oid(cell) == table || lfirst_oid(cell) == capture.source)
					captures.append(capture);
	return captures;
}

LocalArray<Capture>
captures_all(bool with_clones)
{
	LocalArray<Capture> captures = {};
	const auto add = [&](HeapTuple tuple, TupleDesc) {
		if (const auto row = (Form_pg_depend) GETSTRUCT(tuple); row->classid == TriggerRelationId)
			if (const Capture capture = capture_of_trigger(row->objid);
				with_clones ? OidIsValid(capture.trigger) : capture.trigger == row->objid)
				captures.append(capture);
	};

	/* pg_trigger has no index on the function, and is large where partitions have foreign keys */
	catalog_each(DependRelationId, DependReferenceIndexId,
				 {{Anum_pg_depend_refclassid, ProcedureRelationId}, {Anum_pg_depend_refobjid, capture_function()}},
				 add);
	return captures;
}

LocalArray<Capture>
captures_into(const QueueRow *queue)
{
	LocalArray<Capture> captures = {};

	for (const Capture &capture : captures_all())
		if (capture.is_into(&queue->tenant, queue->name))
			captures.append(capture);
	return captures;
}

int32
partitions_captured_into(const QueueRow *queue)
{
	int32 count = 0;

	for (const Capture &capture : captures_into(queue))
		count = Max(count, capture.partitions);
	return count;
}

Capture
capture_of_trigger(Oid trigger, Snapshot snapshot)
{
	Capture capture = {};
	const auto read = [&](Form_pg_trigger row, auto... rest) {
		if (TRIGGER_FOR_ROW(row->tgtype))
			capture = read_trigger(row, rest...);
	};

	each_trigger(TriggerOidIndexId, Anum_pg_trigger_oid, trigger, read, snapshot);
	return capture;
}

bool
capture_find(Oid table, Name queue, Capture *capture)
{
	for (const Capture &found : captures_of(table))
		if (found.is_into(setting_tenant(), name_to_cstring(queue)))
		{
			if (found.source != table)
				ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE),
								errmsg("table \"%s\" is captured as a partition of \"%s\"", get_rel_name(table),
									   get_rel_name(found.source)),
								errhint("Name the partitioned table.")));
			*capture = found;
			return true;
		}
	return false;
}

void
capture_store(const Capture &capture)
{
	create_trigger(capture.source, capture.trigger_name,
				   TRIGGER_TYPE_INSERT | TRIGGER_TYPE_UPDATE | TRIGGER_TYPE_DELETE,
				   list_make3(makeString(pstrdup(capture.queue)), makeString(pstrdup(capture_options_text(capture))),
							  makeString(pstrdup(uuid_text(&capture.tenant)))),
				   capture.firing);
}

TableTriggers
triggers_on(Oid table)
{
	TableTriggers found = {};

	each_trigger(TriggerRelidNameIndexId, Anum_pg_trigger_tgrelid, table, [&](Form_pg_trigger row, auto...) {
		const char *name = pstrdup(NameStr(row->tgname));
		const bool fires = row->tgenabled == TRIGGER_FIRES_ALWAYS || row->tgenabled == TRIGGER_FIRES_ON_ORIGIN;

		found.is_captured |= TRIGGER_FOR_ROW(row->tgtype) != 0;
		(fires ? found.enabled : found.disabled).append(name);
		if (TRIGGER_FOR_ROW(row->tgtype))
			return;
		found.on_truncate = row->oid;
		found.truncate_name = name;
		found.fires_on_truncate |= fires;
	});
	return found;
}

void
capture_settle_truncate_triggers(Oid table)
{
	for (const Oid leaf : leaves_of(table))
	{
		const TableTriggers found = triggers_on(leaf);
		const ObjectAddress trigger = {TriggerRelationId, found.on_truncate, 0};

		if (found.is_captured && !found.fires_on_truncate)
			create_trigger(leaf, truncate_trigger_name, TRIGGER_TYPE_TRUNCATE, NIL, TRIGGER_FIRES_ALWAYS);
		else if (!found.is_captured && OidIsValid(found.on_truncate))
			performDeletion(&trigger, DROP_RESTRICT, 0);
	}
}

bool
capture_is_enabled(const Capture &capture)
{
	return std::ranges::all_of(leaves_of(capture.source), [&](Oid leaf) {
		const TableTriggers found = triggers_on(leaf);

		return names_have(found.enabled, capture.trigger_name) && found.fires_on_truncate;
	});
}

LocalArray<Oid>
leaves_of(Oid table, LOCKMODE mode)
{
	const char kind = get_rel_relkind(table);
	LocalArray<Oid> leaves = {};
	const ListCell *cell;

	/* find_all_inheritors would raise if another session dropped one of them */
	if (kind == RELKIND_RELATION)
		leaves.append(table);
	else if (kind == RELKIND_PARTITIONED_TABLE)
		foreach (cell, find_inheritance_children(table, mode))
			for (const Oid leaf : leaves_of(lfirst_oid(cell), mode))
				leaves.append(leaf);
	return leaves;
}

void
capture_lock_senders(const Capture &capture)
{
	LockRelationOid(capture.source, ExclusiveLock);
	(void) leaves_of(capture.source, ExclusiveLock);
}

bool
has_stored_column(Oid table, const char *name)
{
	HeapTuple column = strlen(name) < NAMEDATALEN ? SearchSysCacheCopyAttName(table, name) : nullptr;

	return HeapTupleIsValid(column) && is_stored((Form_pg_attribute) GETSTRUCT(column));
}

const char *
table_name(Oid table)
{
	const char *name = get_rel_name(table);

	return name == nullptr ? "" : quote_qualified_identifier(get_namespace_name(get_rel_namespace(table)), name);
}

Oid
table_owner(Oid table)
{
	const Oid owner = GetSysCacheOid1(RELOID, Anum_pg_class_relowner, ObjectIdGetDatum(table));

	if (!OidIsValid(owner))
		ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("relation with OID %u does not exist", table)));
	return owner;
}

void
check_table_owner(Oid table)
{
	if (!has_privs_of_role(GetUserId(), table_owner(table)))
		aclcheck_error(ACLCHECK_NOT_OWNER, OBJECT_TABLE, get_rel_name(table));
}

Oid
source_argument(FunctionCallInfo fcinfo)
{
	require_argument(fcinfo, 0, "source");
	check_table_owner(PG_GETARG_OID(0));
	return PG_GETARG_OID(0);
}

} // namespace queen
