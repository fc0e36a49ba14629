/*
 * relations.cpp: finding the extension's tables and sequences. See relations.h.
 *
 * Raises, except in the invalidation callback. Locks: relations, as requested. Runs in backends and workers.
 */
#include "server/tables/relations.h"

#include <array>

#include "server/catalog_version.h"
#include "server/processes/agenda.h"
#include "server/tables/sequences.h"

namespace queen
{

namespace
{

constexpr int table_count = (int) Table::count;
constexpr int sequence_count = (int) Sequence::count;
constexpr int name_count = table_count + sequence_count;

/* in the order of the two enums */
constexpr const char *const names[name_count] = {
	"queues",
	"log_partitions",
	"log_starts",
	"log_dropped",
	"log_segments",
	"log_txns",
	"log_groups",
	"log_retired_groups",
	"log_consumers",
	"log_cursors",
	"dead_letters",
	"log_timers",
	"log_timer_rules",
	"messages",
	"queue_priority_shards",
	"queue_priority_state_shard",
	"job_keys",
	"recent_deliveries",
	"finished_jobs",
	"job_attempts",
	"key_limits",
	"handlers",
	"job_steps",
	"job_links",
	"job_news",
	"results",
	"cron_runs",
	"history",
	"dismissals",
	"queue_ids",
	"partition_ids",
	"group_ids",
	"dead_ids",
	"dropped_ids",
	"message_orders",
};

/* the columns of version 1.2, in the order of enum class Table; more may follow, see check_columns */
constexpr int known_columns[table_count] = {24, 4, 3, 7,  5,  5, 9,	 4,	 3, 15, 19, 17, 20, 20, 4,
											7,	4, 7, 16, 11, 7, 14, 13, 9, 8,	13, 12, 20, 6};

/* version 1.3, or 1.4 for the last, has added columns to these, from the named one on */
constexpr struct
{
	Table table;
	const char *name;
	int count = 1;
} newer_columns[] = {{Table::log_segments, "pushed_at"},	  {Table::log_groups, "library_defaults"},
					 {Table::log_cursors, "delivery_tag", 2}, {Table::messages, "delivery_tag", 4},
					 {Table::log_timers, "dedup_hash", 2},	  {Table::dead_letters, "dedup_hash", 2},
					 {Table::handlers, "step_options"}};

constexpr std::array<int, table_count> newer_count = [] {
	std::array<int, table_count> counts = {};

	for (const auto &columns : newer_columns)
		counts[(Size) columns.table] = columns.count;
	return counts;
}();

constexpr int rule_columns_of_1_2 = 6;
constexpr int message_columns_of_1_2 = 3;
constexpr int cursor_columns_of_1_4 = 20;

/* the install script's constraints, other than primary keys */
constexpr const char *const own_constraints[] = {
	"queues_tenant_name_key",		  "queues_log_id_key",
	"log_partitions_log_id_name_key", "log_groups_queue_id_name_key",
	"messages_priority_check",		  "messages_shard_check",
	"messages_content_check",		  "messages_expires_at_check",
	"messages_state_check",			  "queue_priority_state_shard_count_check",
};

constinit Oid oids[name_count] = {};

/* the result of table_is_altered, cached until the table is invalidated */
enum class Altered : int8
{
	unknown,
	no,
	yes,
};
constinit Altered altered_cache[table_count] = {};
constinit bool open_to_write[table_count] = {};
constinit bool oids_valid = false;
constinit bool version_1_0 = false;
constinit bool before_1_2 = false;
constinit bool has_message_text = false;
constinit bool has_key_runs = false;
constinit bool has_replays = false;
constinit int last_rule_column = 0;			  /* the number of the last that version 1.2 added; 0: none */
constinit int newer_number[table_count] = {}; /* 0: the table has no such column */
constinit uint64 loads = 0;					  /* of the oids */
constinit uint64 invalidations = 0;
constinit uint64 names_changed = 1;

/* the load whose relations this transaction has locked for its pushes; 0: none */
constinit uint64 locked_for_push = 0;

bool
is_since_1_1(int name)
{
	return name >= (int) Table::job_keys && name < table_count;
}

/* Is it a table that the installed version does not have? */
bool
is_of_later_version(int name)
{
	if (name >= (int) Table::results && name < table_count)
		return newer_number[(int) Table::handlers] == 0;
	if (name >= (int) Table::handlers && name < table_count)
		return newer_number[(int) Table::messages] == 0;
	return is_since_1_1(name) && (version_1_0 || (before_1_2 && name >= (int) Table::finished_jobs));
}

/* Fill the cache; false when any of the relations is missing, or the extension is newer than the library. */
bool
load_oids()
{
	uint64 seen;
	Oid schema;

	if (oids_valid)
		return true;
	do
	{
		seen = invalidations;
		if (describe_newer_catalog() != nullptr)
			return false;
		schema = get_namespace_oid("queen", true);
		if (!OidIsValid(schema))
			return false;
		for (int i = 0; i < name_count; i++)
		{
			oids[i] = get_relname_relid(names[i], schema);
			if (!OidIsValid(oids[i]) && !is_since_1_1(i))
				return false;
		}
		version_1_0 = get_attnum(oids[(int) Table::queues], "more_options") != known_columns[(int) Table::queues];
		before_1_2 = get_attnum(oids[(int) Table::messages], "ttl_chosen") == InvalidAttrNumber;
		/* if users had added columns before the update, ours follow theirs and stay null */
		has_message_text =
			get_attnum(oids[(int) Table::messages], "expires_by_id") == known_columns[(int) Table::messages];
		has_key_runs =
			!before_1_2 && get_attnum(oids[(int) Table::log_txns], "blob") == known_columns[(int) Table::log_txns];
		has_replays = get_attnum(oids[(int) Table::log_cursors], "replay_letter") == cursor_columns_of_1_4;
		last_rule_column = get_attnum(oids[(int) Table::log_timer_rules], "last_skipped_at");
		for (const auto &column : newer_columns)
			newer_number[(int) column.table] = get_attnum(oids[(int) column.table], column.name);
		/* an invalidation may concern a relation that we had already looked up */
	} while (seen != invalidations);
	memset(altered_cache, 0, sizeof(altered_cache));
	oids_valid = true;
	loads++;
	return true;
}

int
columns_of(int table)
{
	if (has_replays && table == (int) Table::log_cursors)
		return cursor_columns_of_1_4;
	if (newer_number[table] == known_columns[table] + 1)
		return known_columns[table] + newer_count[(Size) table];
	if (version_1_0 && table == (int) Table::log_dropped)
		return known_columns[table] - 2;
	if (table == (int) Table::log_timer_rules && last_rule_column != known_columns[table])
		return known_columns[table] - rule_columns_of_1_2;
	if (table == (int) Table::log_txns)
		return known_columns[table] - !has_key_runs;
	if (table == (int) Table::messages)
		return known_columns[table] - version_1_0 - (has_message_text ? 0 : message_columns_of_1_2);
	/* version 1.1 added a column to each of these */
	return known_columns[table] - (version_1_0 && (table == (int) Table::queues || table == (int) Table::log_groups));
}

/*
 * Our arrays are as long as our column enums. Columns that users added after those are ignored, and filled by
 * altered_tables.cpp. If one of ours is missing or dropped, the library does not match the tables.
 */
void
check_columns(Table table, Relation rel)
{
	const int known = columns_of((int) table);
	TupleDesc desc = RelationGetDescr(rel);
	bool fits = desc->natts >= known;

	for (int i = 0; fits && i < known; i++)
		fits = !TupleDescAttr(desc, i)->attisdropped;
	if (!fits)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("table \"%s\" does not have the columns that this version of the library expects",
							   RelationGetRelationName(rel)),
						errhint("Run ALTER EXTENSION queen UPDATE, or install the matching library.")));
}

/* The extension's schema, or null if it is not installed. PostgreSQL 15 does not export get_extension_schema. */
const char *
extension_schema()
{
	const Oid extension = get_extension_oid("queen", true);
	Relation extensions = table_open(ExtensionRelationId, AccessShareLock);
	const char *name = nullptr;
	SysScanDesc scan;
	ScanKeyData key;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_pg_extension_oid, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(extension));
	scan = systable_beginscan(extensions, ExtensionOidIndexId, true, nullptr, 1, &key);
	tuple = systable_getnext(scan);
	if (HeapTupleIsValid(tuple))
		name = get_namespace_name(((Form_pg_extension) GETSTRUCT(tuple))->extnamespace);
	systable_endscan(scan);
	table_close(extensions, AccessShareLock);
	return name;
}

[[noreturn]] void
raise_missing()
{
	const char *name = extension_schema();

	refuse_newer_catalog();
	if (name != nullptr && strcmp(name, "queen") != 0)
		ereport(ERROR, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
						errmsg("schema \"queen\" of extension queen has been renamed to \"%s\"", name),
						errhint("ALTER SCHEMA %s RENAME TO queen.", quote_identifier(name))));
	for (int i = 0; name != nullptr && i < name_count; i++)
		if (!is_of_later_version(i) && !OidIsValid(get_relname_relid(names[i], get_namespace_oid(name, true))))
			ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE),
							errmsg("relation \"queen.%s\" of extension queen does not exist", names[i]),
							errhint("If it was renamed or moved to another schema, undo that.")));
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("the tables of extension queen do not exist"),
					errhint("The extension may have been dropped. CREATE EXTENSION queen creates them.")));
	pg_unreachable();
}

void
require_oids()
{
	if (!load_oids())
		raise_missing();
}

} // namespace

extern "C"
{
/* Never raises. */
static void
queen_relcache_callback(Datum arg, Oid relid)
{
	invalidations++;
	if (!OidIsValid(relid) || !oids_valid || relid == oids[(int) Table::queues])
		names_changed++;
	if (!OidIsValid(relid))
		oids_valid = false;
	for (int i = 0; i < table_count; i++)
		if (!OidIsValid(relid) || oids[i] == relid)
			altered_cache[i] = Altered::unknown;
	for (int i = 0; oids_valid && i < name_count; i++)
		if (oids[i] == relid)
			oids_valid = false;
}
}

void
relations_init()
{
	CacheRegisterRelcacheCallback(queen_relcache_callback, (Datum) 0);
}

Oid
table_oid(Table table)
{
	require_oids();
	return is_of_later_version((int) table) ? InvalidOid : oids[(int) table];
}

Relation
open_table(Table table, LOCKMODE mode)
{
	for (;;)
	{
		Relation rel;

		CHECK_FOR_INTERRUPTS();
		require_oids();
		rel = try_table_open(oids[(int) table], mode);
		if (rel != nullptr)
		{
			/* the lock may have waited for ALTER EXTENSION queen UPDATE */
			require_oids();
			check_columns(table, rel);
			open_to_write[(int) table] = mode >= RowExclusiveLock;
			agenda_may_change |= mode >= RowExclusiveLock;
			return rel;
		}
		/* dropped between the lookup and the lock; if that invalidated the cache, it may have been recreated */
		if (oids_valid)
			raise_missing();
	}
}

bool
is_table(Relation rel, Table table)
{
	return RelationGetRelid(rel) == oids[(int) table];
}

bool
tables_are_subscribed()
{
	bool any = false;

	require_oids();
	for (const Oid table : oids)
	{
		CatCList *subscriptions = SearchSysCacheList1(SUBSCRIPTIONRELMAP, ObjectIdGetDatum(table));

		any |= subscriptions->n_members > 0;
		ReleaseSysCacheList(subscriptions);
	}
	return any;
}

bool
table_is_open_to_write(Relation rel)
{
	for (int table = 0; table < table_count; table++)
		if (is_table(rel, (Table) table))
			return open_to_write[table];
	return false;
}

bool
tables_are_of_1_0()
{
	require_oids();
	return version_1_0;
}

bool
tables_are_before_1_2()
{
	require_oids();
	return before_1_2;
}

bool
tables_are_before_1_3()
{
	require_oids();
	return newer_number[(int) Table::messages] == 0;
}

bool
tables_have_replays()
{
	require_oids();
	return has_replays;
}

int
known_column_count(Table table)
{
	return columns_of((int) table);
}

LateColumns
late_columns(Relation rel)
{
	for (const auto &column : newer_columns)
		if (const int table = (int) column.table;
			is_table(rel, column.table) && newer_number[table] > columns_of(table))
			return {newer_number[table] - 1, column.count, known_columns[table]};
	if (!is_table(rel, Table::log_timer_rules) || last_rule_column <= known_columns[(int) Table::log_timer_rules])
		return {};
	return {last_rule_column - rule_columns_of_1_2, rule_columns_of_1_2, columns_of((int) Table::log_timer_rules)};
}

void
read_known_columns(Table table, TupleTableSlot *slot, int count, Datum *values, bool *nulls)
{
	const int columns = columns_of((int) table);
	const int late = newer_number[(int) table] - 1;

	Assert(columns <= count);
	slot_getallattrs(slot);
	memcpy(values, slot->tts_values, sizeof(Datum) * (Size) columns);
	memcpy(nulls, slot->tts_isnull, (Size) columns);
	memset(values + columns, 0, sizeof(Datum) * (Size) (count - columns));
	memset(nulls + columns, true, (Size) (count - columns));
	for (int i = 0; late >= columns && i < newer_count[(Size) table]; i++)
	{
		values[known_columns[(int) table] + i] = slot->tts_values[late + i];
		nulls[known_columns[(int) table] + i] = slot->tts_isnull[late + i];
	}
}

char *
added_columns()
{
	StringInfoData found;

	require_oids();
	initStringInfo(&found);
	for (int table = 0; table < table_count && !is_of_later_version(table); table++)
	{
		Relation rel = open_table((Table) table, AccessShareLock);
		TupleDesc desc = RelationGetDescr(rel);
		const LateColumns late = late_columns(rel);
		const int unused = table == (int) Table::messages ? get_attnum(oids[table], "message_text") - 1 : -1;

		for (int i = columns_of(table); i < desc->natts; i++)
			if (!TupleDescAttr(desc, i)->attisdropped && (i < late.first || i >= late.first + late.count) &&
				(i < unused || i >= unused + message_columns_of_1_2 || unused < 0) &&
				(table != (int) Table::log_cursors ||
				 strncmp(NameStr(TupleDescAttr(desc, i)->attname), "replay_", strlen("replay_")) != 0) &&
				(table != (int) Table::log_txns || namestrcmp(&TupleDescAttr(desc, i)->attname, "blob") != 0))
				appendStringInfo(&found, "%s%s.%s", found.len > 0 ? ", " : "", RelationGetRelationName(rel),
								 NameStr(TupleDescAttr(desc, i)->attname));
		table_close(rel, AccessShareLock);
	}
	return found.len > 0 ? found.data : nullptr;
}

bool
is_own_trigger(Relation rel, const Trigger *trigger)
{
	const Oid function = trigger->tgfoid;
	const char *name;

	if (get_func_namespace(function) != RelationGetNamespace(rel))
		return false;
	/* users may keep their functions in our schema */
	name = get_func_name(function);
	return strcmp(name, "loaded") == 0 || strcmp(name, "counted") == 0;
}

bool
is_own_constraint(const char *name)
{
	for (const char *own : own_constraints)
		if (strcmp(own, name) == 0)
			return true;
	return false;
}

static bool
has_additions(Relation rel, int columns)
{
	TupleDesc desc = RelationGetDescr(rel);
	const TupleConstr *constraints = desc->constr;
	bool found = rel->rd_rules != nullptr;

	for (int i = columns; !found && i < desc->natts; i++)
		found = !TupleDescAttr(desc, i)->attisdropped;
	for (int i = 0; !found && constraints != nullptr && i < constraints->num_check; i++)
		found = !is_own_constraint(constraints->check[i].ccname);
	/* a catalog lookup may rebuild the relcache entry, so do not keep a pointer to trigdesc */
	for (int i = 0; !found && rel->trigdesc != nullptr && i < rel->trigdesc->numtriggers; i++)
		found = rel->trigdesc->triggers[i].tgenabled != TRIGGER_DISABLED &&
				!is_own_trigger(rel, &rel->trigdesc->triggers[i]);
	return found;
}

bool
table_is_altered(Relation rel)
{
	int table = 0;

	while (table < table_count && oids[table] != RelationGetRelid(rel))
		table++;
	Assert(table < table_count);
	if (altered_cache[table] == Altered::unknown)
	{
		const bool found = has_additions(rel, columns_of(table));

		/* the lookups may have invalidated other tables, but not this one, which is locked */
		altered_cache[table] = found ? Altered::yes : Altered::no;
	}
	return altered_cache[table] == Altered::yes;
}

void
lock_extension()
{
	do
	{
		CHECK_FOR_INTERRUPTS();
		require_oids();
		LockRelationOid(oids[table_count + (int) Sequence::queue_ids], AccessShareLock);
	} while (!oids_valid);
}

ExtensionLock
try_lock_extension()
{
	do
	{
		CHECK_FOR_INTERRUPTS();
		if (!OidIsValid(get_extension_oid("queen", true)))
			return ExtensionLock::missing;
		if (!oids_valid && log_newer_catalog())
			return ExtensionLock::busy;
		require_oids();
		if (!ConditionalLockRelationOid(oids[table_count + (int) Sequence::queue_ids], AccessShareLock))
			return ExtensionLock::busy;
	} while (!oids_valid);
	return ExtensionLock::locked;
}

bool
tables_are_awaited()
{
	LockData *all;
	LOCKTAG first;
	bool awaited = false;

	/* a stale oid does no harm: a relation that we have locked keeps its own */
	SET_LOCKTAG_RELATION(first, MyDatabaseId, oids[table_count + (int) Sequence::queue_ids]);
	if (!holds_lock(first, AccessShareLock) && !holds_lock(first, RowExclusiveLock))
		return false;
	/* LockHasWaiters cannot handle locks that were taken by the fast path */
	all = GetLockStatusData();
	for (const LockInstanceData &lock : std::span(all->locks, (Size) all->nelements))
		for (LOCKMODE mode : {AccessShareLock, RowExclusiveLock})
			if (lock.waitLockMode != NoLock && lock.locktag.locktag_type == LOCKTAG_RELATION &&
				DoLockModesConflict(lock.waitLockMode, mode) && holds_lock(lock.locktag, mode))
				for (Oid oid : oids)
					awaited |= oid == lock.locktag.locktag_field2;
	pfree(all->locks);
	pfree(all);
	return awaited;
}

Oid
lock_for_push()
{
	constexpr int needed[] = {
		table_count + (int) Sequence::queue_ids,
		(int) Table::queues,
		(int) Table::log_partitions,
		(int) Table::log_starts,
		(int) Table::log_segments,
		(int) Table::log_txns,
		table_count + (int) Sequence::partition_ids,
	};

	if (oids_valid && locked_for_push == loads)
		return oids[(int) Table::log_segments];
	do
	{
		CHECK_FOR_INTERRUPTS();
		require_oids();
		for (int i : needed)
			LockRelationOid(oids[i], RowExclusiveLock);
		/* a relation may have been dropped while we waited for its lock */
	} while (!oids_valid);
	locked_for_push = loads;
	return oids[(int) Table::log_segments];
}

Oid
own_install_id()
{
	require_oids();
	return oids[(int) Table::log_segments];
}

void
forget_push_locks()
{
	locked_for_push = 0;
}

uint64
names_generation()
{
	return names_changed;
}

uint64
relations_generation()
{
	return invalidations;
}

void
invalidate_names(Relation queues)
{
	CacheInvalidateRelcache(queues);
}

bool
install_was_dropped(Oid install_id)
{
	if (load_oids() && install_id == oids[(int) Table::log_segments])
		return false;
	/* renamed, for example: pushed messages must not be lost silently */
	if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(install_id)))
		raise_missing();
	return true;
}

int64
next_id(Sequence sequence)
{
	require_oids();
	return sequence_next(oids[table_count + (int) sequence]);
}

} // namespace queen
