/*
 * capture.cpp: reading, storing and checking captures. See capture.h.
 *
 * Raises. Locks: those of CREATE TRIGGER and DROP TRIGGER when it writes. Runs in backends.
 */
#include "capture/capture.h"

#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/uuids.h"
#include "server/rights/rights.h"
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
	Relation triggers = table_open(TriggerRelationId, AccessShareLock);
	ScanKeyData key;

	ScanKeyInit(&key, column, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(value));

	SysScanDesc scan = systable_beginscan(triggers, index, true, snapshot, 1, &key);

	while (HeapTuple tuple = systable_getnext(scan))
		if (const auto row = (Form_pg_trigger) GETSTRUCT(tuple); row->tgfoid == function)
			visit(row, tuple, RelationGetDescr(triggers));
	systable_endscan(scan);
	table_close(triggers, AccessShareLock);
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
		capture_read_options(&capture, DatumGetJsonbP(jsonb_parse(options)));
	if (capture.partitions == 0 || capture.partition_by.count == 0 || row->tgdeferrable ||
		!TRIGGER_FOR_AFTER(row->tgtype))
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

/* What the triggers of queen.capture() on one table are. */
struct TableTriggers
{
	bool is_captured;
	Oid on_truncate;
	Names enabled;
};

TableTriggers
triggers_on(Oid table)
{
	TableTriggers found = {};

	each_trigger(TriggerRelidNameIndexId, Anum_pg_trigger_tgrelid, table, [&](Form_pg_trigger row, auto...) {
		const bool is_of_rows = TRIGGER_FOR_ROW(row->tgtype);

		found.is_captured |= is_of_rows;
		if (!is_of_rows)
			found.on_truncate = row->oid;
		if (row->tgenabled == TRIGGER_FIRES_ALWAYS || row->tgenabled == TRIGGER_FIRES_ON_ORIGIN)
			found.enabled.append(is_of_rows ? pstrdup(NameStr(row->tgname)) : truncate_trigger_name);
	});
	return found;
}

/* Such as citext, which stands for all the string types of extensions, or a collation that ignores case. */
bool
has_several_spellings(Oid table, const char *column)
{
	Oid type;
	int32 modifier;
	Oid collation;

	get_atttypetypmodcoll(table, get_attnum(table, column), &type, &modifier, &collation);
	return OidIsValid(collation) &&
		   (getBaseType(type) >= FirstNormalObjectId || !get_collation_isdeterministic(collation));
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
			ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
							errmsg("invalid value for option \"%s\": %s", name, json_excerpt(given)),
							errhint("Give an array of one or more strings.")));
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
Capture::is_into(Name name) const
{
	return strcmp(queue, name_to_cstring(name)) == 0 && memcmp(&tenant, setting_tenant(), UUID_LEN) == 0;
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
	static constexpr JsonField fields[] = {{"operations", JSONBOID, true},
										   {"columns", JSONBOID, true},
										   {"partition_by", JSONBOID},
										   {"partitions", INT4OID},
										   {"old", BOOLOID},
										   {"truncate_event", BOOLOID}};
	NullableDatum values[lengthof(fields)];
	const auto &[operations, columns, partition_by, partitions, old, truncate_event] = values;

	json_object_read(options, "options", fields, values, "option");
	capture->operations = names_option(operations, "operations");
	for (const char *operation : capture->operations)
		(void) json_option_choice({CStringGetTextDatum(operation), false}, "operations",
								  {"insert", "update", "delete", "truncate"});
	capture->columns = names_option(columns, "columns");
	if (!partition_by.isnull)
		capture->partition_by = names_option(partition_by, "partition_by");
	capture->partitions = json_option_count(partitions, "partitions", max_capture_partitions, capture->partitions);
	capture->old = json_option_flag(old);
	capture->truncate_event = json_option_flag(truncate_event);
}

const char *
capture_options_text(const Capture &capture)
{
	StringInfo out = makeStringInfo();

	appendStringInfo(out, "{\"partitions\": %d", capture.partitions);
	append_names(out, "partition_by", capture.partition_by);
	append_names(out, "operations", capture.operations);
	append_names(out, "columns", capture.columns);
	appendStringInfoString(out, capture.truncate_event ? ", \"truncate_event\": true" : "");
	appendStringInfoString(out, capture.old ? ", \"old\": true}" : "}");
	return out->data;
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
	Relation dependencies = table_open(DependRelationId, AccessShareLock);
	ScanKeyData keys[2];

	/* pg_trigger has no index on the function, and is large where partitions have foreign keys */
	ScanKeyInit(&keys[0], Anum_pg_depend_refclassid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(ProcedureRelationId));
	ScanKeyInit(&keys[1], Anum_pg_depend_refobjid, BTEqualStrategyNumber, F_OIDEQ,
				ObjectIdGetDatum(capture_function()));

	SysScanDesc scan = systable_beginscan(dependencies, DependReferenceIndexId, true, nullptr, 2, keys);

	while (HeapTuple tuple = systable_getnext(scan))
		if (const auto row = (Form_pg_depend) GETSTRUCT(tuple); row->classid == TriggerRelationId)
			if (const Capture capture = capture_of_trigger(row->objid);
				with_clones ? OidIsValid(capture.trigger) : capture.trigger == row->objid)
				captures.append(capture);
	systable_endscan(scan);
	table_close(dependencies, AccessShareLock);
	return captures;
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
		if (found.is_into(queue))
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

void
capture_settle_truncate_triggers(Oid table)
{
	for (const Oid leaf : leaves_of(table))
	{
		const TableTriggers found = triggers_on(leaf);
		const ObjectAddress trigger = {TriggerRelationId, found.on_truncate, 0};

		if (found.is_captured && !names_have(found.enabled, truncate_trigger_name))
			create_trigger(leaf, truncate_trigger_name, TRIGGER_TYPE_TRUNCATE, NIL, TRIGGER_FIRES_ALWAYS);
		else if (!found.is_captured && OidIsValid(found.on_truncate))
			performDeletion(&trigger, DROP_RESTRICT, 0);
	}
}

bool
capture_is_enabled(const Capture &capture)
{
	return std::ranges::all_of(leaves_of(capture.source), [&](Oid leaf) {
		const Names enabled = triggers_on(leaf).enabled;

		return names_have(enabled, capture.trigger_name) && names_have(enabled, truncate_trigger_name);
	});
}

void
CaptureObstacle::raise_if_any(const Capture &capture) const
{
	if (message != nullptr)
		ereport(ERROR, (errcode(sqlstate),
						errmsg("cannot capture table \"%s\" into queue \"%s\": %s", get_rel_name(capture.source),
							   capture.queue, message),
						errhint("%s%s", hint,
								OidIsValid(capture.trigger) ? " To end the capture, call queen.drop_capture()." : "")));
}

CaptureObstacle
capture_check_table(const Capture &capture)
{
	const char kind = get_rel_relkind(capture.source);

	if (kind != RELKIND_RELATION && kind != RELKIND_PARTITIONED_TABLE)
		return {ERRCODE_WRONG_OBJECT_TYPE, "it is not an ordinary or partitioned table",
				"Capture the tables that hold its rows."};
	if (get_rel_namespace(capture.source) == get_namespace_oid("queen", false) || IsCatalogRelationOid(capture.source))
		return {ERRCODE_WRONG_OBJECT_TYPE, "it is written without triggers", "Capture a table of your own."};
	if (OidIsValid(get_extension_oid("queen_cluster", true)))
		return {ERRCODE_FEATURE_NOT_SUPPORTED, "a proxy or node of a cluster cannot have captures",
				"Events commit with their rows, so keep the table and its queue in a database without queen_cluster."};
	/* ALTER TYPE would change its columns past our checks */
	if (OidIsValid(GetSysCacheOid1(RELOID, Anum_pg_class_reloftype, ObjectIdGetDatum(capture.source))))
		return {ERRCODE_FEATURE_NOT_SUPPORTED, "it is a typed table", "Use ALTER TABLE ... NOT OF."};
	if (kind == RELKIND_RELATION && find_inheritance_children(capture.source, NoLock) != NIL)
		return {ERRCODE_FEATURE_NOT_SUPPORTED, "other tables inherit from it", "Use declarative partitioning."};
	/* no lock keeps a partition of a partition from being dropped */
	for (const Oid leaf : leaves_of(capture.source))
		if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(leaf)) &&
			get_rel_persistence(leaf) != RELPERSISTENCE_PERMANENT)
			return {ERRCODE_FEATURE_NOT_SUPPORTED, psprintf("\"%s\" is temporary or unlogged", get_rel_name(leaf)),
					"Use a logged table, whose rows cannot vanish without an event."};
	/* under a deferrable key, two rows may have the same key for a while */
	if (primary_key_of(capture.source).count == 0)
		return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "it has no suitable primary key",
				"It needs one that is neither DEFERRABLE nor WITHOUT OVERLAPS. Replace a key in a single ALTER TABLE."};
	for (const char *column : capture.partition_by)
		if (get_attnum(capture.source, column) <= 0)
			return {ERRCODE_UNDEFINED_COLUMN, psprintf("column \"%s\" does not exist", column),
					"It chooses the partition of each event (option \"partition_by\")."};
		else if (capture.partitions > 1 && has_several_spellings(capture.source, column))
			return {
				ERRCODE_FEATURE_NOT_SUPPORTED,
				psprintf("equal values of column \"%s\" may be spelled differently", column),
				"Their events could overtake each other. Leave it out of \"partition_by\", or set \"partitions\" to 1."};
	return {};
}

CaptureObstacle
capture_check_sender(const Capture &capture)
{
	const Oid owner = table_owner(capture.source);
	const auto name = [&] { return GetUserNameFromId(owner, false); };

	if (!role_may_call(owner, "push", Right::producer, name_from_cstring(capture.queue)))
		return {ERRCODE_INSUFFICIENT_PRIVILEGE, psprintf("its owner \"%s\" is not a producer of that queue", name()),
				psprintf("Call queen.grant_producer(%s, %s).", quote_literal_cstr(name()),
						 quote_literal_cstr(capture.queue))};
	if (!role_has_tenant(owner, &capture.tenant))
		return {ERRCODE_INSUFFICIENT_PRIVILEGE,
				psprintf("its owner \"%s\" may not use the queues of tenant %s", name(), uuid_text(&capture.tenant)),
				"Set queen.tenant for that role with ALTER ROLE."};
	/* other sessions would alter tables, and create our triggers, without the hooks of table_changes.cpp */
	if (!setting_preloaded())
		return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "queen is not preloaded",
				"Add it to shared_preload_libraries."};
	return {};
}

void
capture_check_partitions(const Capture &capture, Oid table)
{
	for (const Capture &other : captures_affected(table))
		if (other.source != capture.source && strcmp(other.queue, capture.queue) == 0 &&
			memcmp(&other.tenant, &capture.tenant, UUID_LEN) == 0)
			CaptureObstacle{
				ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
				psprintf("partition \"%s\" has a capture of its own into that queue", get_rel_name(other.source)),
				"Let the consumers catch up, then drop that capture in the same transaction."}
				.raise_if_any(capture);
}

void
capture_note_key(const Capture &capture)
{
	for (const char *name : capture.partition_by)
		if (!names_have(primary_key_of(capture.source), name))
			ereport(
				NOTICE,
				(errmsg("column \"%s\" counts as a part of the key of events", name),
				 errdetail("A change of it is sent as a deletion and an insertion, which may arrive in either order."),
				 errhint("Include it in the primary key of a consumer's copy.")));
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

Names
primary_key_of(Oid table, Oid *index)
{
	Oid constraint;
	Names names = {};

	if (get_primary_key_attnos(table, false, &constraint) == nullptr)
		return names;

	HeapTuple tuple = SearchSysCache1(INDEXRELID, ObjectIdGetDatum(get_constraint_index(constraint)));

	if (!HeapTupleIsValid(tuple))
		return names;

	const auto row = (Form_pg_index) GETSTRUCT(tuple);

	for (int i = 0; i < row->indnkeyatts && row->indisvalid && !row->indisexclusion; i++)
		names.append(get_attname(table, row->indkey.values[i], false));
	if (index != nullptr)
		*index = row->indexrelid;
	ReleaseSysCache(tuple);
	return names;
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
	if (PG_ARGISNULL(0))
		raise_null_argument("source");
	check_table_owner(PG_GETARG_OID(0));
	return PG_GETARG_OID(0);
}

} // namespace queen
