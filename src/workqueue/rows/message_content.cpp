/*
 * message_content.cpp: a job's JSON, as jsonb or as text. See message_content.h.
 *
 * Raises. Locks: briefly, the table's indexes. Runs in backends and workers.
 */
#include "workqueue/rows/message_content.h"

#include "message/json_text.h"
#include "message/printable.h"
#include "server/calls/uuids.h"

namespace queen
{

namespace
{

Datum
column_or_0(const MessageRow *row, MessageColumn column)
{
	return row->nulls[column] ? 0 : row->values[column];
}

bool
reads_message(Relation index)
{
	const std::span<const int16> columns = {index->rd_index->indkey.values, (Size) index->rd_index->indnatts};
	Bitmapset *used = nullptr;

	pull_varattnos((Node *) RelationGetIndexExpressions(index), 1, &used);
	pull_varattnos((Node *) RelationGetIndexPredicate(index), 1, &used);
	for (const int16 column : columns)
		if (column != InvalidAttrNumber)
			used = bms_add_member(used, column - FirstLowInvalidHeapAttributeNumber);
	/* number 0 is the whole row */
	return bms_is_member(message_col_message + 1 - FirstLowInvalidHeapAttributeNumber, used) ||
		   bms_is_member(0 - FirstLowInvalidHeapAttributeNumber, used);
}

bool
has_index_on_message(Relation table)
{
	static constinit uint64 checked = PG_UINT64_MAX;
	static constinit bool found = false;
	const uint64 generation = relations_generation();

	if (checked == generation)
		return found;

	List *indexes = RelationGetIndexList(table);

	found = false;
	for (int i = 0; !found && i < list_length(indexes); i++)
	{
		Relation index = index_open(list_nth_oid(indexes, i), RowExclusiveLock);

		found = reads_message(index);
		index_close(index, RowExclusiveLock);
	}
	checked = generation;
	return found;
}

/* The position after the string whose opening quote is at start. */
const uint8 *
skip_string(const uint8 *start, const uint8 *end)
{
	for (const uint8 *quote = start;;)
	{
		quote = (const uint8 *) memchr(quote + 1, '"', (Size) (end - quote - 1));
		Assert(quote != nullptr);

		const uint8 *escapes = quote;

		while (escapes[-1] == '\\')
			escapes--;
		if ((quote - escapes) % 2 == 0)
			return quote + 1;
	}
}

} // namespace

Datum
message_jsonb(const MessageRow *row)
{
	if (row->nulls[message_col_message_text])
		return column_or_0(row, message_col_message);
	return JsonbPGetDatum(json_datum_to_jsonb(row->values[message_col_message_text]));
}

Datum
message_json(const MessageRow *row)
{
	const core::Uuid id = uuid_from_datum(row->values[message_col_id]);

	/* these are always printed with the message */
	if (!row->nulls[message_col_headers] && toast_raw_datum_size(row->values[message_col_headers]) > surely_printable)
		stored_check_printable(stored_value(row->values[message_col_headers], ValueForm::jsonb), id);
	if (row->nulls[message_col_message])
		return column_or_0(row, message_col_message_text);

	Jsonb *stored = DatumGetJsonbP(row->values[message_col_message]);
	StringInfoData json;

	stored_check_printable(stored_value(stored), id);
	/* print it behind room for the header, which spares a copy */
	initStringInfo(&json);
	appendStringInfoSpaces(&json, VARHDRSZ);
	(void) JsonbToCString(&json, &stored->root, (int) VARSIZE(stored));
	SET_VARSIZE(json.data, json.len);
	if (JsonbPGetDatum(stored) != row->values[message_col_message])
		pfree(stored);
	return PointerGetDatum(json.data);
}

void
message_json_free(const MessageRow *row, Datum json)
{
	if (json != 0 && json != column_or_0(row, message_col_message) &&
		json != column_or_0(row, message_col_message_text))
		pfree(DatumGetPointer(json));
}

PartColumns
message_part_columns()
{
	return {message_col_id,
			no_column,
			message_col_message,
			message_col_headers,
			message_col_payload,
			known_column_count(Table::messages) > message_col_message_text ? message_col_message_text : no_column};
}

bool
message_table_takes_text(Relation table)
{
	return known_column_count(Table::messages) > message_col_message_text && !table_is_altered(table) &&
		   !has_index_on_message(table);
}

/* In a server's encoding, no byte of a longer character is ASCII. */
Datum
json_text_compact(core::ByteView json)
{
	text *result = (text *) palloc(VARHDRSZ + json.size());
	const uint8 *const end = json.data() + json.size();
	char *to = VARDATA(result);

	for (const uint8 *from = json.data(); from < end; from++)
	{
		const uint8 *run = from;

		while (from != end && *from > ' ')
			from = *from == '"' ? skip_string(from, end) : from + 1;
		memcpy(to, run, (Size) (from - run));
		to += from - run;
		if (from == end)
			break;
	}
	SET_VARSIZE(result, to - (char *) result);
	return PointerGetDatum(result);
}

void
message_set_content(MessageRow *row, MessageColumn column, Datum content)
{
	row->nulls[message_col_message] = row->nulls[message_col_payload] = row->nulls[message_col_message_text] = true;
	row->values[column] = content;
	row->nulls[column] = false;
}

} // namespace queen
