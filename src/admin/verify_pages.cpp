/*
 * verify_pages.cpp: queen.verify_pages().
 *
 * Raises. Locks: AccessShareLock on the tables and their indexes. Runs in backends, also on a standby.
 */
#include <algorithm>

#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/tables/damage.h"
#include "server/tables/relations.h"
#include "upkeep/space_usage.h"

namespace queen
{

namespace
{

/* Of each file: more say nothing new. */
constexpr int max_pages_listed = 100;

struct FileCheck
{
	FunctionCallInfo fcinfo;
	Oid table;
	Relation file; /* the table, its TOAST table, or an index */
	BlockNumber blocks;
	BlockNumber block; /* that is being read, or InvalidBlockNumber */
	int listed;
	Bitmapset *zeroed;
	Bitmapset *linked; /* the pages to which a B-tree leads */
};

/*
 * One statement, so that any client can run it. With zero_damaged_pages, each read discards a damaged page for all sessions.
 * So it is on only for this table's commands, and an error turns it off.
 */
const char *
repair_of(const FileCheck *check, const ErrorData *error)
{
	/*
	 * A rewrite fails at a row that has lost a part of a value, until its deletion is committed. The first COMMIT fails in a
	 * transaction block before anything is discarded. A damaged TOAST index would make sound rows look broken.
	 */
	constexpr const char *delete_broken_rows =
		"COMMIT; SET LOCAL zero_damaged_pages = on; REINDEX TABLE %2$s; FOR t IN SELECT ctid FROM %1$s LOOP "
		"BEGIN PERFORM r::text FROM %1$s r WHERE ctid = t; EXCEPTION WHEN data_corrupted THEN broken := broken || t; END; "
		"END LOOP; SET LOCAL zero_damaged_pages = off; DELETE FROM %1$s WHERE ctid = ANY (broken); COMMIT; ";
	const char *name = relation_name(RelationGetRelid(check->file));
	const bool is_toast = IsToastRelation(check->file);

	if (check->file->rd_index != nullptr)
		return psprintf("REINDEX INDEX %s", name);
	/* zero_damaged_pages does not cover a read that fails */
	if (error->sqlerrcode != ERRCODE_DATA_CORRUPTED)
		return nullptr;
	/* an index scan would lose the rows that a damaged index lacks */
	return psprintf("DO $$%sBEGIN %sSET LOCAL enable_indexscan = off; SET LOCAL zero_damaged_pages = on; %s; "
					"SET LOCAL zero_damaged_pages = off; SET LOCAL enable_indexscan TO DEFAULT; END$$",
					is_toast ? "DECLARE t tid; broken tid[]; " : "",
					is_toast ? psprintf(delete_broken_rows, relation_name(check->table), name) : "",
					cluster_commands(check->table));
}

/* Returns a row if fn meets damage. */
template <typename Fn>
void
put_damage_of(FileCheck *check, const Fn &fn)
{
	ErrorData *error = try_in_subtransaction([call = &fn] { call_apart(*call); });

	if (error == nullptr)
		return;
	if (!is_damage(error->sqlerrcode))
		ReThrowError(error);
	put_row(check->fcinfo, {relation_name(check->table), relation_name(RelationGetRelid(check->file)),
							null_if(check->block == InvalidBlockNumber, (int64) check->block), error->message,
							repair_of(check, error)});
	check->listed++;
}

/* A session with zero_damaged_pages leaves zeros in shared buffers, and the damaged page on disk. The buffer is locked. */
void
check_zeros_on_disk(Relation file, BlockNumber block)
{
	alignas(4096) char page[BLCKSZ];

	smgrread(RelationGetSmgr(file), MAIN_FORKNUM, block, page);
	if (std::ranges::any_of(page, [](char byte) { return byte != 0; }))
		ereport(ERROR, (errcode(ERRCODE_DATA_CORRUPTED),
						errmsg("invalid page in block %u, which zero_damaged_pages has hidden", block)));
}

void
note_links(FileCheck *check, Buffer buffer)
{
	Page page = BufferGetPage(buffer);
	const auto link = [&](BlockNumber block) {
		if (block < Min(check->blocks, (BlockNumber) INT_MAX))
			check->linked = bms_add_member(check->linked, (int) block);
	};

	_bt_checkpage(check->file, buffer); /* raises at a page of zeros */

	const BTPageOpaque tree = BTPageGetOpaque(page);

	if (P_ISMETA(tree))
		link(BTPageGetMeta(page)->btm_root);
	else if (!P_ISLEAF(tree) && !P_IGNORE(tree))
		for (OffsetNumber at = PageGetMaxOffsetNumber(page); at >= P_FIRSTDATAKEY(tree); at--)
			link(BTreeTupleGetDownLink((IndexTuple) PageGetItem(page, PageGetItemId(page, at))));
}

void
check_page(FileCheck *check, BufferAccessStrategy strategy)
{
	const Buffer buffer = ReadBufferExtended(check->file, MAIN_FORKNUM, check->block, RBM_NORMAL, strategy);
	const bool is_btree = check->file->rd_rel->relam == BTREE_AM_OID;

	LockBuffer(buffer, BUFFER_LOCK_SHARE);
	if (PageIsNew(BufferGetPage(buffer)))
		check_zeros_on_disk(check->file, check->block);
	/* zeros are sound in a page that was added but not used yet */
	if (is_btree && PageIsNew(BufferGetPage(buffer)) && !bms_is_member((int) check->block, check->linked))
		check->zeroed = bms_add_member(check->zeroed, (int) check->block);
	else if (is_btree)
		note_links(check, buffer);
	UnlockReleaseBuffer(buffer);
}

/* amcheck's bt_index_check(regclass), in whatever schema, if it is installed and the caller may run it. */
Oid
find_amcheck()
{
	const Oid extension = get_extension_oid("amcheck", true);
	CatCList *named = SearchSysCacheList1(PROCNAMEARGSNSP, CStringGetDatum("bt_index_check"));
	Oid found = InvalidOid;

	for (int i = 0; OidIsValid(extension) && i < named->n_members; i++)
		if (const auto *function = (Form_pg_proc) GETSTRUCT(&named->members[i]->tuple);
			function->pronargs == 1 && getExtensionOfObject(ProcedureRelationId, function->oid) == extension &&
			DatumGetBool(DirectFunctionCall2(has_function_privilege_id, ObjectIdGetDatum(function->oid),
											 CStringGetTextDatum("execute"))))
			found = function->oid;
	ReleaseSysCacheList(named);
	return found;
}

void
put_damaged_pages(FunctionCallInfo fcinfo, Oid file_id, Oid table, Oid amcheck)
{
	Relation file = relation_open(file_id, AccessShareLock);
	BufferAccessStrategy strategy = GetAccessStrategy(BAS_BULKREAD);
	FileCheck check = {fcinfo, table, file, RelationGetNumberOfBlocks(file)};

	check.linked = bms_make_singleton(BTREE_METAPAGE);
	for (; check.block < check.blocks && check.listed < max_pages_listed; check.block++)
		put_damage_of(&check, [&] {
			for (; check.block < check.blocks; check.block++)
			{
				CHECK_FOR_INTERRUPTS();
				check_page(&check, strategy);
			}
		});
	/* read these again, since a split may have used them meanwhile */
	for (int block = -1; (block = bms_next_member(check.zeroed, block)) >= 0 && check.listed < max_pages_listed;)
		if (bms_is_member(block, check.linked))
		{
			check.block = (BlockNumber) block;
			put_damage_of(&check, [&] { check_page(&check, strategy); });
		}
	check.block = InvalidBlockNumber;
	if (check.listed == 0 && OidIsValid(amcheck) && file->rd_rel->relam == BTREE_AM_OID)
		put_damage_of(&check, [&] { (void) OidFunctionCall1(amcheck, ObjectIdGetDatum(file_id)); });
	FreeAccessStrategy(strategy);
	relation_close(file, NoLock);
}

void
put_with_indexes(FunctionCallInfo fcinfo, Oid heap_id, Oid table, Oid amcheck)
{
	Relation heap = table_open(heap_id, AccessShareLock);
	const List *indexes = RelationGetIndexList(heap);
	const ListCell *cell;

	/* TOAST comes first, because its repair also covers the table, whose own repair would fail on it */
	if (OidIsValid(heap->rd_rel->reltoastrelid))
		put_with_indexes(fcinfo, heap->rd_rel->reltoastrelid, table, amcheck);
	put_damaged_pages(fcinfo, heap_id, table, amcheck);
	foreach (cell, indexes)
		/* a build bypasses shared buffers, where a page that we read would stay outdated */
		if (get_index_isvalid(lfirst_oid(cell)))
			put_damaged_pages(fcinfo, lfirst_oid(cell), table, amcheck);
	table_close(heap, NoLock);
}

} // namespace

/* queen.verify_pages(options) returns setof (table_name, relation, block, error, repair) */
SQL_FUNCTION(queen_verify_pages)
{
	check_no_options(fcinfo);
	InitMaterializedSRF(fcinfo, 0);

	const int settings = NewGUCNestLevel();
	const Oid amcheck = find_amcheck();

	/* or our reads would discard the pages that they are to find */
	(void) set_config_option("zero_damaged_pages", "off", PGC_SUSET, PGC_S_SESSION, GUC_ACTION_SAVE, true, 0, false);
	for (int i = 0; i < (int) Table::count; i++)
		put_with_indexes(fcinfo, table_oid((Table) i), table_oid((Table) i), amcheck);
	AtEOXact_GUC(true, settings);
	return (Datum) 0;
}

} // namespace queen
