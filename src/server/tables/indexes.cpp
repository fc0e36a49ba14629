/*
 * indexes.cpp: finding the extension's indexes by their columns. See relations.h.
 *
 * Raises. Locks: indexes, as requested. Runs in backends and workers.
 */
#include "server/memory/local_cache.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

bool
is_null_test(const Node *node, IndexPredicate::Test wanted)
{
	const auto is_column = [&](const Expr *tested) {
		return IsA(tested, Var) && ((const Var *) tested)->varattno == wanted.column;
	};

	/* the update to 2.0 widens messages_expires_at_idx in this way, and we serve both forms */
	if (const auto *test = (const BooleanTest *) node; IsA(node, BooleanTest))
		return wanted.type == IS_NULL && test->booltesttype == IS_NOT_FALSE && is_column(test->arg);

	const NullTest *test = (const NullTest *) node;

	return IsA(node, NullTest) && test->nulltesttype == wanted.type && is_column(test->arg);
}

bool
is_comparison(const Node *node, const IndexPredicate *wanted)
{
	const OpExpr *comparison = (const OpExpr *) node;

	if (!IsA(node, OpExpr) || comparison->opno != TextEqualOperator || !IsA(linitial(comparison->args), Var) ||
		!IsA(lsecond(comparison->args), Const))
		return false;

	const Var *column = (const Var *) linitial(comparison->args);
	const Const *value = (const Const *) lsecond(comparison->args);

	return column->varattno == wanted->column && !value->constisnull &&
		   strcmp(TextDatumGetCString(value->constvalue), wanted->value) == 0;
}

bool
has_predicate(Relation index, const IndexPredicate *wanted)
{
	List *conditions = RelationGetIndexPredicate(index);
	int at = 0;
	const auto next = [&] { return (const Node *) list_nth(conditions, at++); };
	bool match = list_length(conditions) ==
				 (wanted->column != 0) + (wanted->tests[0].column != 0) + (wanted->tests[1].column != 0);

	match = match && (wanted->column == 0 || is_comparison(next(), wanted));
	for (const IndexPredicate::Test &test : wanted->tests)
		match = match && (test.column == 0 || is_null_test(next(), test));
	return match;
}

/* Can our scans and conflict checks rely on this index? A DBA may have created others on the same columns. */
bool
is_ours(Relation table, Relation index, std::initializer_list<AttrNumber> key, bool unique,
		const IndexPredicate *wanted)
{
	Form_pg_index form = index->rd_index;
	bool match = form->indisvalid && form->indislive && form->indisunique >= unique &&
				 index->rd_rel->relam == BTREE_AM_OID && form->indnkeyatts == (int) key.size() &&
				 heap_attisnull(index->rd_indextuple, Anum_pg_index_indexprs, nullptr) && has_predicate(index, wanted);

	for (int i = 0; match && i < (int) key.size(); i++)
		match = form->indkey.values[i] == key.begin()[i] && index->rd_indoption[i] == 0 &&
				index->rd_indcollation[i] == TupleDescAttr(RelationGetDescr(table), key.begin()[i] - 1)->attcollation;
	return match;
}

[[noreturn]] void
raise_no_index(Relation table, std::initializer_list<AttrNumber> key, bool unique)
{
	StringInfoData columns;

	initStringInfo(&columns);
	for (AttrNumber column : key)
		appendStringInfo(&columns, "%s%s", columns.len > 0 ? ", " : "",
						 NameStr(TupleDescAttr(RelationGetDescr(table), column - 1)->attname));
	ereport(ERROR,
			(errcode(ERRCODE_INTERNAL_ERROR),
			 errmsg("table \"%s\" has no valid %sindex on (%s)", RelationGetRelationName(table),
					unique ? "unique " : "", columns.data),
			 errhint("Run REINDEX on the table. If the index is missing, create it as in the extension's script.")));
}

Relation
open_index_of(Relation table, std::initializer_list<AttrNumber> key, LOCKMODE mode, bool unique,
			  const IndexPredicate &wanted)
{
	/* the indexes that were found, until any relation is invalidated */
	struct Search
	{
		uint64 generation;
		uint64 columns;
		Oid table;
		bool unique;
		IndexPredicate predicate;

		bool operator==(const Search &) const = default;
	};
	static constinit LocalCache<Oid, 512, Search> found = {};
	Search search = {relations_generation(), 0, RelationGetRelid(table), unique, wanted};
	List *indexes;
	ListCell *cell;

	for (AttrNumber column : key)
		search.columns = search.columns << 8 | (uint64) column;
	/* only for the hash: indexes on the same columns differ in their tests */
	search.columns = search.columns << 8 | (uint64) (wanted.tests[0].column * 2 + wanted.tests[0].type);

	const uint32 hash = hash_combine(murmurhash32(search.table), murmurhash32((uint32) search.columns));

	/* our lock on the table keeps the index from being dropped */
	if (const Oid *known = found.find(hash, search))
		return index_open(*known, mode);
	indexes = RelationGetIndexList(table);
	foreach (cell, indexes)
	{
		Relation index = index_open(lfirst_oid(cell), mode);

		if (is_ours(table, index, key, unique, &wanted))
		{
			found.enter(hash, search) = RelationGetRelid(index);
			list_free(indexes);
			return index;
		}
		index_close(index, mode);
	}
	raise_no_index(table, key, unique);
}

} // namespace

Relation
open_index(Relation table, std::initializer_list<AttrNumber> key, LOCKMODE mode, bool unique)
{
	return open_index_of(table, key, mode, unique, {});
}

Relation
open_partial_index(Relation table, std::initializer_list<AttrNumber> key, const IndexPredicate &predicate,
				   LOCKMODE mode)
{
	return open_index_of(table, key, mode, false, predicate);
}

} // namespace queen
