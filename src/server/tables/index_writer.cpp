/*
 * index_writer.cpp: index entries for new row versions. See index_writer.h.
 *
 * What the session remembers of a table's indexes ends with any relcache invalidation. The table's lock delivers those,
 * and concurrent builds and drops wait for its holders between their steps, so this is as current as the executor's list.
 *
 * Raises. Locks: indexes, until the writer is closed. Runs in backends and workers.
 */
#include "server/tables/index_writer.h"

#include "server/memory/containers.h"

namespace queen
{

/* An entry that waits to be inserted in the order of one of its columns. */
struct WaitingEntry
{
	int64 rank;
	Datum values[4];
	ItemPointerData tid;
};

/* A B-tree on whole columns, ready for insertions, whose constraint is immediate and whose predicate is plain. */
struct PlainIndex
{
	Oid oid;
	bool is_primary;
	bool is_key;	/* every row has an entry that was checked to be unique */
	Relation index; /* null until a writer opens it */
	IndexInfo info; /* its predicate is one of those that the session keeps */
	int sorted_by;	/* in a writer's copy: the column of the index (from 1) by which new entries wait, or 0 */
	LocalArray<WaitingEntry> waiting;
};

struct TableIndexes
{
	Oid table;
	uint64 generation;
	bool has_others; /* for the executor */
	bool briefly;	 /* in a writer's copy: each is closed after its entry */
	size_t count;
	PlainIndex items[12]; /* last, since a writer copies only those in use */

	std::span<PlainIndex>
	plain()
	{
		return {items, count};
	}
};

namespace
{

struct Predicate
{
	List *conditions;
	ExprState *state;
};

/* They are found by their expressions and never freed, so no change of a table or index can make one stale. */
constinit Predicate predicates[24] = {};
constinit size_t predicate_count = 0;
constinit ExprContext *predicate_context = nullptr;

constinit TableIndexes known_tables[(int) Table::count] = {};
constinit size_t tables_replaced = 0;

/* Any other condition may allocate, or call a user's function, whose definition and privileges can change. */
bool
is_plain_condition(const Node *condition)
{
	if (IsA(condition, NullTest))
		return IsA(((const NullTest *) condition)->arg, Var) && !((const NullTest *) condition)->argisrow;
	if (IsA(condition, BooleanTest))
		return IsA(((const BooleanTest *) condition)->arg, Var);
	if (!IsA(condition, OpExpr))
		return false;

	const OpExpr *comparison = (const OpExpr *) condition;

	if (list_length(comparison->args) != 2 || !IsA(linitial(comparison->args), Var) ||
		!IsA(lsecond(comparison->args), Const))
		return false;
	return comparison->opno == TextEqualOperator || (comparison->opno < FirstGenbkiObjectId &&
													 get_typbyval(((const Var *) linitial(comparison->args))->vartype));
}

/* Null if the predicate is not plain, or there is no room for it. */
const Predicate *
keep_predicate(List *conditions)
{
	for (size_t i = 0; i < predicate_count; i++)
		if (equal(predicates[i].conditions, conditions))
			return &predicates[i];
	if (predicate_count == lengthof(predicates))
		return nullptr;
	for (int i = 0; i < list_length(conditions); i++)
		if (!is_plain_condition((const Node *) list_nth(conditions, i)))
			return nullptr;

	MemoryContext caller = MemoryContextSwitchTo(TopMemoryContext);
	List *kept = (List *) copyObjectImpl(conditions);
	ExprState *state = ExecInitQual(kept, nullptr);

	if (predicate_context == nullptr)
		predicate_context = CreateStandaloneExprContext();
	MemoryContextSwitchTo(caller);
	predicates[predicate_count] = {kept, state};
	return &predicates[predicate_count++];
}

bool
describe_if_plain(Relation table, Relation index, PlainIndex *plain)
{
	const Form_pg_index form = index->rd_index;

	if (index->rd_rel->relam != BTREE_AM_OID || !form->indimmediate || form->indisexclusion ||
		!heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, nullptr))
		return false;

	IndexInfo *info = BuildIndexInfo(index);

	/* with a copy of the struct, the other lists and arrays of an IndexInfo stay behind; B-trees do not read them */
	*plain = {RelationGetRelid(index), form->indisprimary,
			  form->indisunique && form->indisvalid && info->ii_Predicate == NIL, nullptr, *info};
	for (int i = 0; i < form->indnkeyatts; i++)
		plain->is_key &= TupleDescAttr(RelationGetDescr(table), form->indkey.values[i] - 1)->attnotnull;
	if (info->ii_Predicate == NIL)
		return true;

	const Predicate *predicate = keep_predicate(info->ii_Predicate);

	if (predicate == nullptr)
		return false;
	plain->info.ii_Predicate = predicate->conditions;
	plain->info.ii_PredicateState = predicate->state;
	return true;
}

void
describe_indexes(Relation table, TableIndexes *indexes)
{
	const uint64 generation = relations_generation();
	List *all = RelationGetIndexList(table);

	/* an error must leave no half of a description */
	indexes->table = InvalidOid;
	indexes->has_others = false;
	indexes->count = 0;
	for (int i = 0; i < list_length(all); i++)
	{
		Relation index = index_open(list_nth_oid(all, i), RowExclusiveLock);

		if (index->rd_index->indisready)
		{
			if (indexes->count < lengthof(indexes->items) &&
				describe_if_plain(table, index, &indexes->items[indexes->count]))
				indexes->count++;
			else
				indexes->has_others = true;
		}
		index_close(index, RowExclusiveLock);
	}
	list_free(all);
	indexes->table = RelationGetRelid(table);
	indexes->generation = generation;
}

const TableIndexes *
indexes_of(Relation table)
{
	TableIndexes *indexes = known_tables;

	while (indexes < known_tables + lengthof(known_tables) && indexes->table != RelationGetRelid(table))
		indexes++;
	if (indexes == known_tables + lengthof(known_tables))
		indexes = &known_tables[tables_replaced++ % lengthof(known_tables)];
	if (indexes->table != RelationGetRelid(table) || indexes->generation != relations_generation())
		describe_indexes(table, indexes);
	return indexes;
}

/* What it opens must stay open as long as the writer, whichever subtransaction first needs it. */
template <typename Open>
void
open_for(const TableWriter *writer, Open open)
{
	MemoryContext caller = MemoryContextSwitchTo(GetMemoryChunkContext(writer->slot));
	ResourceOwner current = CurrentResourceOwner;

	CurrentResourceOwner = writer->owner;
	open();
	CurrentResourceOwner = current;
	MemoryContextSwitchTo(caller);
}

bool
has_same_columns(Relation a, Relation b)
{
	bool same = a->rd_index->indnkeyatts == b->rd_index->indnkeyatts;

	for (int i = 0; same && i < a->rd_index->indnkeyatts; i++)
		same = a->rd_index->indkey.values[i] == b->rd_index->indkey.values[i] &&
			   a->rd_indcollation[i] == b->rd_indcollation[i] && a->rd_opfamily[i] == b->rd_opfamily[i];
	return same;
}

/* Is it one of the extension's, or a copy of one, which REINDEX CONCURRENTLY builds beside it under another name? */
bool
is_own_unique_index(const ResultRelInfo *rri, Relation index)
{
	if (!index->rd_index->indisunique)
		return false;
	if (index->rd_index->indisprimary || is_own_constraint(RelationGetRelationName(index)))
		return true;
	if (!heap_attisnull(index->rd_indextuple, Anum_pg_index_indpred, nullptr) ||
		!heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, nullptr))
		return false;
	for (int i = 0; i < rri->ri_NumIndices; i++)
	{
		Relation own = rri->ri_IndexRelationDescs[i];

		if ((own->rd_index->indisprimary ||
			 (own->rd_index->indisunique && is_own_constraint(RelationGetRelationName(own)))) &&
			has_same_columns(own, index))
			return true;
	}
	return false;
}

/* Only a conflict in our own unique indexes means that the row exists. Users' constraints raise their errors. */
List *
find_arbiters(const ResultRelInfo *rri)
{
	List *own = NIL;

	for (int i = 0; i < rri->ri_NumIndices; i++)
		if (is_own_unique_index(rri, rri->ri_IndexRelationDescs[i]))
			own = lappend_oid(own, RelationGetRelid(rri->ri_IndexRelationDescs[i]));
	return own;
}

bool
has_same_key(const TableWriter *writer, ItemPointer tid, Relation index)
{
	TupleTableSlot *old = table_slot_create(writer->table, nullptr);
	bool same = table_tuple_fetch_row_version(writer->table, tid, SnapshotAny, old);

	for (int i = 0; same && i < index->rd_index->indnkeyatts; i++)
	{
		const int column = index->rd_index->indkey.values[i] - 1;
		const FormData_pg_attribute *attribute = TupleDescAttr(old->tts_tupleDescriptor, column);

		same = datum_image_eq(slot_datum(old, column), slot_datum(writer->slot, column), attribute->attbyval,
							  attribute->attlen);
	}
	ExecDropSingleTupleTableSlot(old);
	return same;
}

bool
covers(const PlainIndex &plain, TupleTableSlot *slot)
{
	if (plain.info.ii_Predicate == NIL)
		return true;
	predicate_context->ecxt_scantuple = slot;
	return ExecQual(plain.info.ii_PredicateState, predicate_context);
}

void
insert_waiting(TableWriter *writer, PlainIndex &plain)
{
	bool nulls[lengthof(WaitingEntry::values)] = {};

	plain.waiting.sort_by(&WaitingEntry::rank);
	for (WaitingEntry &entry : plain.waiting)
	{
		(void) index_insert(plain.index, entry.values, nulls, &entry.tid, writer->table, UNIQUE_CHECK_NO, false,
							&plain.info);
		CHECK_FOR_INTERRUPTS();
	}
	plain.waiting.count = 0;
}

/* Returns false if the entry must be inserted at once. */
bool
let_wait(TableWriter *writer, PlainIndex &plain, const Datum *values, const bool *nulls, ItemPointerData tid)
{
	constexpr int max_waiting = 16384;
	const int columns = plain.info.ii_NumIndexAttrs;

	if (plain.sorted_by == 0 || std::count(nulls, nulls + columns, true) > 0)
		return false;
	plain.waiting.reserve(RowBatch::size, plain.info.ii_Context);
	std::copy_n(values, columns, plain.waiting.append({DatumGetInt64(values[plain.sorted_by - 1]), {}, tid})->values);
	if (plain.waiting.count == max_waiting)
		insert_waiting(writer, plain);
	return true;
}

/*
 * before is the version that an update has replaced, or null. If it has kept a unique key, the new entry needs no check
 * of uniqueness, which visits every version that a snapshot holds. The new entry must follow the old one: a concurrent
 * check of the same key reads them in that order, so it cannot miss both.
 */
void
insert_plain_entries(TableWriter *writer, TupleTableSlot *slot, ItemPointer before, bool moved = false)
{
	for (PlainIndex &plain : writer->indexes->plain())
	{
		Datum values[INDEX_MAX_KEYS];
		bool nulls[INDEX_MAX_KEYS];

		if (!covers(plain, slot))
			continue;
		if (plain.index == nullptr)
			open_for(writer, [&] { plain.index = index_open(plain.oid, RowExclusiveLock); });

		const bool kept = before != nullptr && plain.is_key && ItemPointerCompare(before, &slot->tts_tid) <= 0 &&
						  (moved ? plain.is_primary : has_same_key(writer, before, plain.index));

		FormIndexDatum(&plain.info, slot, nullptr, values, nulls);
		if (before == nullptr && let_wait(writer, plain, values, nulls, slot->tts_tid))
			continue;
		/* only an update's kept key is flagged as unchanged: bottom-up deletion on each full page is too dear for others */
		(void) index_insert(plain.index, values, nulls, &slot->tts_tid, writer->table,
							plain.info.ii_Unique && !kept ? UNIQUE_CHECK_YES : UNIQUE_CHECK_NO, kept && !moved,
							&plain.info);
		/* after another lock wait, a pending lock timeout would pass for the user's cancel */
		CHECK_FOR_INTERRUPTS();
		if (writer->indexes->briefly)
		{
			index_close(plain.index, RowExclusiveLock);
			plain.index = nullptr;
		}
	}
}

/* The executor passes over an index that is not ready. */
void
hide_plain_indexes(TableWriter *writer, bool hide)
{
	for (int i = 0; i < writer->rri->ri_NumIndices; i++)
		for (const PlainIndex &plain : writer->indexes->plain())
			if (plain.oid == RelationGetRelid(writer->rri->ri_IndexRelationDescs[i]))
				writer->rri->ri_IndexRelationInfo[i]->ii_ReadyForInserts = !hide;
}

List *
insert_other_entries(TableWriter *writer, TupleTableSlot *slot, uint32 flags)
{
	if (!writer->indexes->has_others)
		return NIL;
	hide_plain_indexes(writer, true);
	return ExecInsertIndexTuples(writer->rri, writer->estate, flags, slot, NIL, nullptr);
}

void
open_indexes(TableWriter *writer, bool speculative, bool briefly)
{
	open_for(writer, [&] {
		const TableIndexes *known = indexes_of(writer->table);
		const Size size = offsetof(TableIndexes, items) + sizeof(PlainIndex) * known->count;

		writer->indexes = (TableIndexes *) memcpy(palloc(size), known, size);
		writer->indexes->briefly = briefly;
		for (PlainIndex &plain : writer->indexes->plain())
		{
			plain.info.ii_Context = CurrentMemoryContext;
			if (plain.info.ii_Predicate == NIL && !briefly)
				plain.index = index_open(plain.oid, RowExclusiveLock);
		}
		if (!speculative && !writer->indexes->has_others)
			return;
		writer_need_executor(writer);
		ExecOpenIndices(writer->rri, speculative);
		if (speculative)
			writer->arbiters = find_arbiters(writer->rri);
	});
}

} // namespace

void
writer_need_executor(TableWriter *writer)
{
	if (writer->estate != nullptr)
		return;
	writer->estate = CreateExecutorState();
	writer->rri = makeNode(ResultRelInfo);
	/* range table index 0: there is no range table, and an update of an indexed column would read it */
	InitResultRelInfo(writer->rri, writer->table, 0, nullptr, 0);
}

void
index_writer_open(TableWriter *writer, bool speculative)
{
	if (writer->indexes == nullptr)
		open_indexes(writer, speculative, false);
}

void
index_writer_open_briefly(TableWriter *writer)
{
	open_indexes(writer, false, true);
}

void
index_writer_close(TableWriter *writer)
{
	if (writer->indexes == nullptr)
		return;
	for (const PlainIndex &plain : writer->indexes->plain())
	{
		Assert(plain.waiting.count == 0);
		if (plain.waiting.items != nullptr)
			pfree(plain.waiting.items);
		if (plain.index != nullptr)
			index_close(plain.index, RowExclusiveLock);
	}
	if (writer->rri != nullptr)
		ExecCloseIndices(writer->rri);
	pfree(writer->indexes);
}

bool
table_writer_has_only_primary_key(const TableWriter *writer)
{
	return !writer->indexes->has_others && writer->indexes->count == 1 && writer->indexes->items[0].is_primary;
}

void
index_writer_sort(TableWriter *writer, AttrNumber column)
{
	const auto is_by_value = [&](AttrNumber key) {
		return TupleDescAttr(RelationGetDescr(writer->table), key - 1)->attbyval;
	};

	index_writer_open(writer);
	Assert(!writer->indexes->briefly);
	/* a user's trigger may read the index */
	if (writer->altered != nullptr)
		return;
	for (PlainIndex &plain : writer->indexes->plain())
	{
		const std::span<const AttrNumber> keys = {plain.info.ii_IndexAttrNumbers, (Size) plain.info.ii_NumIndexAttrs};
		const auto found = std::ranges::find(keys, column);

		if (found != keys.end() && !plain.info.ii_Unique && keys.size() <= lengthof(WaitingEntry::values) &&
			std::ranges::all_of(keys, is_by_value))
			plain.sorted_by = (int) (found - keys.begin()) + 1;
	}
}

void
index_writer_flush(TableWriter *writer)
{
	if (writer->indexes == nullptr)
		return;
	for (PlainIndex &plain : writer->indexes->plain())
		if (plain.waiting.count > 0)
			insert_waiting(writer, plain);
}

List *
index_writer_insert(TableWriter *writer, TupleTableSlot *slot)
{
	index_writer_open(writer);
	insert_plain_entries(writer, slot, nullptr);
	return insert_other_entries(writer, slot, 0);
}

/*
 * A heap-only tuple is found through its predecessor's index entries, so only summarizing indexes may need new ones. In
 * any other index, its entry would later point to whichever row reuses its line pointer.
 */
List *
index_writer_update(TableWriter *writer, ItemPointer tid, TU_UpdateIndexes which)
{
	if (which == TU_None)
		return NIL;
	index_writer_open(writer);
	if (which == TU_All)
		insert_plain_entries(writer, writer->slot, tid);
	return insert_other_entries(writer, writer->slot, which == TU_Summarizing ? EIIT_ONLY_SUMMARIZING : 0);
}

void
index_writer_move(TableWriter *writer, TupleTableSlot *slot, ItemPointer tid)
{
	index_writer_open(writer);
	insert_plain_entries(writer, slot, tid, true);
	(void) insert_other_entries(writer, slot, 0);
}

List *
index_writer_insert_speculative(TableWriter *writer, bool *conflict)
{
	hide_plain_indexes(writer, false);
	return ExecInsertIndexTuples(writer->rri, writer->estate, EIIT_NO_DUPE_ERROR, writer->slot, writer->arbiters,
								 conflict);
}

/* The caller will look for the row by the key that it passed, and would insert it again and again. */
void
refuse_changed_key(const TableWriter *writer, const Datum *values, const bool *nulls)
{
	slot_getallattrs(writer->slot);
	for (int i = 0; i < writer->rri->ri_NumIndices; i++)
	{
		Relation index = writer->rri->ri_IndexRelationDescs[i];

		if (!list_member_oid(writer->arbiters, RelationGetRelid(index)))
			continue;
		for (int key = 0; key < index->rd_index->indnkeyatts; key++)
		{
			const int column = index->rd_index->indkey.values[key] - 1;
			const FormData_pg_attribute *attribute = TupleDescAttr(RelationGetDescr(writer->table), column);

			Assert(column >= 0 && column < writer->columns);
			if (nulls[column] != writer->slot->tts_isnull[column] ||
				(!nulls[column] && !datum_image_eq(values[column], writer->slot->tts_values[column],
												   attribute->attbyval, attribute->attlen)))
				raise_wrong_state(
					errmsg("a trigger of table \"%s\" changed column \"%s\", by which queen finds the row",
						   RelationGetRelationName(writer->table), NameStr(attribute->attname)),
					errhint("Make the BEFORE trigger leave the column as it is, or drop it."));
		}
	}
}

} // namespace queen
