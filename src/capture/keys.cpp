/*
 * keys.cpp: see keys.h.
 *
 * Raises. No locks. Runs in backends and in the keeper.
 */
#include "capture/keys.h"

#include "server/catalog_scan.h"

namespace queen
{

namespace
{

struct KeyIndex
{
	Oid index;
	Names columns;
	bool is_primary;
	bool is_identity;
};

/* Under a deferrable key, two rows may be equal for a while. A backfill reads in ascending order. */
LocalArray<KeyIndex>
suitable_indexes(Oid table)
{
	LocalArray<KeyIndex> found = {};
	const auto add_if_suitable = [&](HeapTuple tuple, TupleDesc columns) {
		const auto row = (Form_pg_index) GETSTRUCT(tuple);
		KeyIndex index = {row->indexrelid, {}, row->indisprimary, row->indisreplident};
		bool is_null;
		const auto *orders =
			(const int2vector *) DatumGetPointer(heap_getattr(tuple, Anum_pg_index_indoption, columns, &is_null));

		if (!row->indisunique || !row->indisvalid || !row->indimmediate || row->indisexclusion ||
			!heap_attisnull(tuple, Anum_pg_index_indpred, nullptr))
			return;
		for (int i = 0; i < row->indnkeyatts; i++)
		{
			HeapTuple stored = SearchSysCacheCopyAttNum(table, row->indkey.values[i]);
			const auto column = HeapTupleIsValid(stored) ? (Form_pg_attribute) GETSTRUCT(stored) : nullptr;

			if (column != nullptr && column->attnotnull && (orders->values[i] & INDOPTION_DESC) == 0)
				index.columns.append(NameStr(column->attname));
		}
		if (index.columns.count == row->indnkeyatts)
			found.append(index);
	};

	catalog_each(IndexRelationId, IndexIndrelidIndexId, {{Anum_pg_index_indrelid, table}}, add_if_suitable);
	return found;
}

bool
are_same_columns(const Names &a, const Names &b)
{
	return std::ranges::is_permutation(a, b, is_same_text);
}

/* row_key_text evens out the scale of a numeric and the blanks of a char(n), but not within another value. */
bool
type_has_several_spellings(Oid type, bool is_part)
{
	/* citext stands for all the string types of extensions */
	bool has = type == FLOAT4OID || type == FLOAT8OID || type == INTERVALOID || type == JSONBOID ||
			   (is_part && (type == NUMERICOID || type == BPCHAROID)) ||
			   (type >= FirstNormalObjectId && type_is_collatable(type));

	each_part_of_type(type, [&](Oid part, const char *) { has |= type_has_several_spellings(part, true); });
	return has;
}

} // namespace

Names
key_of(const Capture &capture)
{
	if (capture.key.count == 0)
		for (const KeyIndex &index : suitable_indexes(capture.source))
			if (index.is_primary)
				return index.columns;
	return capture.key;
}

Oid
key_index_of(const Capture &capture, const List *except)
{
	for (const KeyIndex &index : suitable_indexes(capture.source))
		if ((capture.key.count == 0 ? index.is_primary : are_same_columns(index.columns, capture.key)) &&
			!list_member_oid(except, index.index))
			return index.index;
	return InvalidOid;
}

Names
key_to_stand_in(Oid table)
{
	const LocalArray<KeyIndex> indexes = suitable_indexes(table);

	for (const KeyIndex &index : indexes)
		if (index.is_identity || indexes.count == 1)
			return index.columns;
	return {};
}

bool
has_several_spellings(Oid table, const char *column)
{
	Oid type;
	int32 modifier;
	Oid collation;

	get_atttypetypmodcoll(table, get_attnum(table, column), &type, &modifier, &collation);
	return type_has_several_spellings(getBaseType(type), false) ||
		   (OidIsValid(collation) && !get_collation_isdeterministic(collation));
}

} // namespace queen
