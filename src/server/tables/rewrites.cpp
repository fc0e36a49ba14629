/*
 * rewrites.cpp: comparing the catalog that a snapshot sees with the present one. See rewrites.h.
 *
 * Raises. Locks: tables, to read. Runs in backends and workers, also on a standby.
 */
#include "server/tables/rewrites.h"

#include "server/catalog_scan.h"
#include "server/tables/index_scan.h"

namespace queen
{

namespace
{

/* Does the snapshot see a row that passes the test? The catalog's first column is the id. */
template <typename Form, typename Test>
bool
catalog_has(Oid catalog_id, Oid index_id, Oid id, Snapshot snapshot, Test test)
{
	bool found = false;
	const auto try_row = [&](HeapTuple row, TupleDesc) { found |= test((Form) GETSTRUCT(row)); };

	catalog_each(catalog_id, index_id, {{1, id}}, try_row, snapshot);
	return found;
}

bool
has_new_file(Relation table, Snapshot snapshot)
{
	return !catalog_has<Form_pg_class>(
		RelationRelationId, ClassOidIndexId, RelationGetRelid(table), snapshot,
		[&](Form_pg_class row) { return row->relfilenode == table->rd_rel->relfilenode; });
}

bool
has_new_index(Relation table, Snapshot snapshot)
{
	const auto is_valid = [](Oid index, Snapshot in) {
		return catalog_has<Form_pg_index>(IndexRelationId, IndexRelidIndexId, index, in,
										  [](Form_pg_index row) { return row->indisvalid; });
	};
	ListCell *cell;

	foreach (cell, RelationGetIndexList(table))
		if (is_valid(lfirst_oid(cell), nullptr) && !is_valid(lfirst_oid(cell), snapshot))
			return true;
	return false;
}

const char *
find_table(std::span<const Table> tables, Snapshot snapshot, bool (*test)(Relation, Snapshot))
{
	const char *found = nullptr;

	for (const Table which : tables)
	{
		Relation table = open_table(which, AccessShareLock);

		if (test(table, snapshot))
			found = pstrdup(RelationGetRelationName(table));
		table_close(table, NoLock);
	}
	return found;
}

} // namespace

void
lock_tables(std::initializer_list<Table> tables)
{
	for (const Table table : tables)
		table_close(open_table(table, AccessShareLock), NoLock);
}

Snapshot
register_snapshot_for(std::initializer_list<Table> tables)
{
	lock_tables(tables);
	return register_latest_snapshot();
}

const char *
find_rewritten(std::span<const Table> tables, Snapshot snapshot)
{
	return find_table(tables, snapshot, has_new_file);
}

const char *
find_reindexed(std::span<const Table> tables, Snapshot snapshot)
{
	return snapshot->takenDuringRecovery ? find_table(tables, snapshot, has_new_index) : nullptr;
}

void
raise_rewritten(const char *table)
{
	ereport(ERROR, (errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
					errmsg("table queen.%s was rewritten after the snapshot was taken", table),
					errdetail("After pg_repack, TRUNCATE or a rebuild of an index, an earlier snapshot can miss rows."),
					errhint("Try again in a new transaction.")));
}

} // namespace queen
