/*
 * storage.cpp: the form in which content is stored. See storage.h.
 *
 * Raises. Locks: briefly, the table's indexes. Runs in backends and workers.
 */
#include "message/storage.h"

#include "server/tables/relations.h"

namespace queen
{

namespace
{

/* Smaller content hardly shrinks. */
constexpr Size min_medium_content = 512;

bool
index_reads(Relation index, int wanted)
{
	const std::span<const int16> columns = {index->rd_index->indkey.values, (Size) index->rd_index->indnatts};
	Bitmapset *used = nullptr;

	pull_varattnos((Node *) RelationGetIndexExpressions(index), 1, &used);
	pull_varattnos((Node *) RelationGetIndexPredicate(index), 1, &used);
	for (const int16 column : columns)
		if (column != InvalidAttrNumber)
			used = bms_add_member(used, column - FirstLowInvalidHeapAttributeNumber);
	/* number 0 is the whole row */
	return bms_is_member(wanted + 1 - FirstLowInvalidHeapAttributeNumber, used) ||
		   bms_is_member(0 - FirstLowInvalidHeapAttributeNumber, used);
}

bool
has_index_on(Relation table, int column)
{
	struct Answer
	{
		Oid table;
		int column;
		uint64 generation;
		bool found;
	};
	static constinit Answer answers[2] = {};
	const uint64 generation = relations_generation();

	for (const Answer &known : answers)
		if (known.table == RelationGetRelid(table) && known.column == column && known.generation == generation)
			return known.found;

	List *indexes = RelationGetIndexList(table);
	bool found = false;

	for (int i = 0; !found && i < list_length(indexes); i++)
	{
		Relation index = index_open(list_nth_oid(indexes, i), RowExclusiveLock);

		found = index_reads(index, column);
		index_close(index, RowExclusiveLock);
	}
	answers[1] = answers[0];
	answers[0] = {RelationGetRelid(table), column, generation, found};
	return found;
}

} // namespace

bool
column_has_readers(Relation table, int column)
{
	return table_is_altered(table) || TupleDescAttr(RelationGetDescr(table), column)->attnotnull ||
		   has_index_on(table, column);
}

Datum
compress_if_medium(Relation table, int column, Datum content)
{
	const auto *plain = (const varlena *) DatumGetPointer(content);

	if (VARATT_IS_EXTENDED(plain) || VARSIZE(plain) < min_medium_content || VARSIZE(plain) > max_medium_content)
		return content;

	const FormData_pg_attribute *attribute = TupleDescAttr(RelationGetDescr(table), column);

	if (attribute->attcompression != TOAST_LZ4_COMPRESSION || attribute->attstorage != TYPSTORAGE_EXTENDED)
		return content;

	const Datum compressed = toast_compress_datum(content, TOAST_LZ4_COMPRESSION);

	/* a small gain is not worth decompressing it for each reader */
	return compressed != 0 && VARSIZE(DatumGetPointer(compressed)) <= VARSIZE(plain) / 8 * 7 ? compressed : content;
}

} // namespace queen
