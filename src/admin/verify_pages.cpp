/*
 * verify_pages.cpp: queen.verify_pages().
 *
 * Raises. Locks: AccessShareLock on the tables and their indexes. Runs in backends, also on a standby.
 */
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/tables/damage.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

/* Of each file: more say nothing new. */
constexpr int max_pages_listed = 100;

const char *
repair_of(Relation file, const char *name, const char *table)
{
	/* VACUUM FULL fails at a row that has lost a part of a value */
	constexpr const char *delete_broken_rows =
		"DO $$DECLARE t tid; BEGIN FOR t IN SELECT ctid FROM %1$s LOOP BEGIN PERFORM r::text FROM %1$s r WHERE ctid = t; "
		"EXCEPTION WHEN data_corrupted THEN DELETE FROM %1$s WHERE ctid = t; END; END LOOP; END$$; ";

	if (file->rd_rel->relkind == RELKIND_INDEX)
		return psprintf("REINDEX INDEX %s", name);
	return psprintf("SET zero_damaged_pages = on; %sVACUUM FULL %s",
					IsToastRelation(file) ? psprintf(delete_broken_rows, table) : "", table);
}

void
put_damaged_pages(FunctionCallInfo fcinfo, Oid file_id, const char *table)
{
	Relation file = relation_open(file_id, AccessShareLock);
	const char *name =
		quote_qualified_identifier(get_namespace_name(RelationGetNamespace(file)), RelationGetRelationName(file));
	const char *repair = repair_of(file, name, table);
	const BlockNumber blocks = RelationGetNumberOfBlocks(file);
	BufferAccessStrategy strategy = GetAccessStrategy(BAS_BULKREAD);
	/* a local variable would be indeterminate after the error */
	BlockNumber &block = *(BlockNumber *) palloc0(sizeof(BlockNumber));

	for (int listed = 0; block < blocks && listed < max_pages_listed; listed++, block++)
	{
		ErrorData *error = try_in_subtransaction([&] {
			for (; block < blocks; block++)
			{
				CHECK_FOR_INTERRUPTS();
				ReleaseBuffer(ReadBufferExtended(file, MAIN_FORKNUM, block, RBM_NORMAL, strategy));
			}
		});

		if (error == nullptr)
			break;
		if (!is_damage(error->sqlerrcode))
			ReThrowError(error);
		put_row(fcinfo, {table, name, (int64) block, error->message, repair});
	}
	FreeAccessStrategy(strategy);
	relation_close(file, NoLock);
}

void
put_with_indexes(FunctionCallInfo fcinfo, Oid heap_id, const char *table)
{
	Relation heap = table_open(heap_id, AccessShareLock);
	const List *indexes = RelationGetIndexList(heap);
	const ListCell *cell;

	put_damaged_pages(fcinfo, heap_id, table);
	foreach (cell, indexes)
		/* a build bypasses shared buffers, where a page that we read would stay outdated */
		if (get_index_isvalid(lfirst_oid(cell)))
			put_damaged_pages(fcinfo, lfirst_oid(cell), table);
	if (OidIsValid(heap->rd_rel->reltoastrelid))
		put_with_indexes(fcinfo, heap->rd_rel->reltoastrelid, table);
	table_close(heap, NoLock);
}

} // namespace

QUEEN_FUNCTION(queen_verify_pages)

/* queen.verify_pages(options) returns setof (table_name, relation, block, error, repair) */
Datum
queen_verify_pages(PG_FUNCTION_ARGS)
{
	check_no_options(fcinfo);
	InitMaterializedSRF(fcinfo, 0);
	for (int i = 0; i < (int) Table::count; i++)
	{
		const Oid id = table_oid((Table) i);

		put_with_indexes(fcinfo, id, psprintf("queen.%s", get_rel_name(id)));
	}
	return (Datum) 0;
}

} // namespace queen
