/*
 * relations.cpp: finding the extension's tables and sequences. See relations.h.
 *
 * Raises, except in the invalidation callback. Locks: relations, as requested. Runs in backends and workers.
 */
#include "server/tables/relations.h"

#include "server/calls/errors.h"
#include "server/catalog_scan.h"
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

/* In the order of the two enums. The columns of users follow ours; see check_columns. */
constexpr struct
{
	const char *name;
	int columns;
	const char *last_column;
} relations[name_count] = {
	{"queues", 24, "more_options"},
	{"log_partitions", 4, "created_at"},
	{"log_starts", 3, "last_created_at"},
	{"log_dropped", 7, "queue"},
	{"log_segments", 6, "pushed_at"},
	{"log_txns", 5, "blob"},
	{"log_groups", 10, "library_defaults"},
	{"log_retired_groups", 4, "next_partition"},
	{"log_consumers", 3, "created_at"},
	{"log_cursors", 20, "replay_letter"},
	{"dead_letters", 21, "flow"},
	{"log_timers", 19, "message_text"},
	{"log_timer_rules", 20, "last_skipped_at"},
	{"messages", 24, "awaited_step"},
	{"queue_priority_shards", 4, "created_at"},
	{"queue_priority_state_shard", 7, "in_flight_count"},
	{"job_keys", 4, "enqueued_at"},
	{"recent_deliveries", 7, "messages"},
	{"finished_jobs", 16, "last_error"},
	{"job_attempts", 11, "error"},
	{"key_limits", 7, "key"},
	{"handlers", 15, "step_options"},
	{"job_steps", 13, "result"},
	{"job_links", 9, "need_end"},
	{"job_news", 8, "from_step"},
	{"results", 13, "value"},
	{"cron_runs", 12, "outcome"},
	{"history", 20, "type"},
	{"dismissals", 6, "role_name"},
	{"queue_ids"},
	{"partition_ids"},
	{"group_ids"},
	{"dead_ids"},
	{"dropped_ids"},
	{"message_orders"},
};

/* The install script's constraints, other than primary keys. The last exists only until the update from 1.4. */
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
constinit bool awaits_update = false;
constinit uint64 loads = 0; /* of the oids */
constinit uint64 invalidations = 0;
constinit uint64 names_changed = 1;

/* the load whose relations this transaction has locked for its pushes; 0: none */
constinit uint64 locked_for_push = 0;

bool
has_columns_in_place(int table, Oid id)
{
	return get_attnum(id, relations[table].last_column) == relations[table].columns;
}

[[noreturn]] void
raise_wrong_columns(int table)
{
	raise_wrong_state(errmsg("table \"%s\" does not have the columns that this version of the library expects",
							 relations[table].name),
					  errhint("Run ALTER EXTENSION queen UPDATE, or install the matching library."));
}

/* Fill the cache. Returns false if a relation is missing or has other columns, or the extension is newer. */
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
			oids[i] = get_relname_relid(relations[i].name, schema);
			if (!OidIsValid(oids[i]) || (i < table_count && !has_columns_in_place(i, oids[i])))
				return false;
		}
		awaits_update = !OidIsValid(get_relname_relid("updated_at", schema));
		/* an invalidation may concern a relation that we had already looked up */
	} while (seen != invalidations);
	memset(altered_cache, 0, sizeof(altered_cache));
	oids_valid = true;
	loads++;
	return true;
}

/*
 * Our arrays are as long as our column enums. Columns that users added after those are ignored, and filled by
 * altered_tables.cpp. If one of ours is missing or dropped, the library does not match the tables.
 */
void
check_columns(Table table, Relation rel)
{
	const int known = relations[(int) table].columns;
	TupleDesc desc = RelationGetDescr(rel);
	bool fits = desc->natts >= known;

	for (int i = 0; fits && i < known; i++)
		fits = !TupleDescAttr(desc, i)->attisdropped;
	if (!fits)
		raise_wrong_columns((int) table);
}

/* The extension's schema, or null if it is not installed. PostgreSQL 15 does not export get_extension_schema. */
const char *
extension_schema()
{
	const char *name = nullptr;

	catalog_each(ExtensionRelationId, ExtensionOidIndexId, {{Anum_pg_extension_oid, get_extension_oid("queen", true)}},
				 [&](HeapTuple row, TupleDesc) {
					 name = get_namespace_name(((Form_pg_extension) GETSTRUCT(row))->extnamespace);
				 });
	return name;
}

[[noreturn]] void
raise_missing()
{
	const char *name = extension_schema();

	refuse_newer_catalog();
	refuse_older_catalog();
	if (name != nullptr && strcmp(name, "queen") != 0)
		raise_wrong_state(errmsg("schema \"queen\" of extension queen has been renamed to \"%s\"", name),
						  errhint("ALTER SCHEMA %s RENAME TO queen.", quote_identifier(name)));
	for (int i = 0; name != nullptr && i < name_count; i++)
	{
		const Oid id = get_relname_relid(relations[i].name, get_namespace_oid(name, true));

		if (!OidIsValid(id))
			ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE),
							errmsg("relation \"queen.%s\" of extension queen does not exist", relations[i].name),
							errhint("If it was renamed or moved to another schema, undo that.")));
		if (i < table_count && !has_columns_in_place(i, id))
			raise_wrong_columns(i);
	}
	ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE), errmsg("the tables of extension queen do not exist"),
					errhint("The extension may have been dropped. CREATE EXTENSION queen creates them.")));
}

void
require_oids()
{
	if (!load_oids())
		raise_missing();
}

} // namespace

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

void
relations_init()
{
	CacheRegisterRelcacheCallback(queen_relcache_callback, (Datum) 0);
}

bool
tables_await_update()
{
	require_oids();
	return awaits_update;
}

Oid
table_oid(Table table)
{
	require_oids();
	return oids[(int) table];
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
tables_are_served()
{
	return load_oids();
}

char *
added_columns()
{
	StringInfoData found;

	require_oids();
	initStringInfo(&found);
	/* the catalog's cache needs no lock on the table, so a status does not wait for one */
	for (int table = 0; table < table_count; table++)
		for (auto column = (AttrNumber) (relations[table].columns + 1);
			 const char *name = get_attname(oids[table], column, true); column++)
			if (SearchSysCacheExistsAttName(oids[table], name))
				appendStringInfo(&found, "%s%s.%s", found.len > 0 ? ", " : "", relations[table].name, name);
	return found.len > 0 ? found.data : nullptr;
}

bool
is_own_trigger(Relation rel, const Trigger *trigger)
{
	const Oid function = trigger->tgfoid;
	const Oid schema = get_func_namespace(function);
	const char *name;

	/* until the update from 1.4, they are in the tables' schema */
	if (schema != RelationGetNamespace(rel) && schema != get_namespace_oid("queen_internal", true))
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
		const bool found = has_additions(rel, relations[table].columns);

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
		if (!load_oids() && (log_newer_catalog() || log_older_catalog()))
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
invalidate_names()
{
	CacheInvalidateRelcacheByRelid(table_oid(Table::queues));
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
