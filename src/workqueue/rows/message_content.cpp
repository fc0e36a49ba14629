/*
 * message_content.cpp: a job's JSON, as jsonb or as text. See message_content.h.
 *
 * Raises. Locks: briefly, the table's indexes. Runs in backends and workers.
 */
#include "workqueue/rows/message_content.h"

#include "message/json_text.h"
#include "message/storage.h"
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

void
message_set_content(const MessageTable *messages, MessageRow *row, ValueForm form, Datum content)
{
	MessageColumn column = form == ValueForm::bytes ? message_col_payload : message_col_message;

	if (form == ValueForm::text && !column_has_readers(messages->table, message_col_message))
		column = message_col_message_text;
	else if (form == ValueForm::text)
		content = JsonbPGetDatum(json_datum_to_jsonb(content));
	row->nulls[message_col_message] = row->nulls[message_col_payload] = row->nulls[message_col_message_text] = true;
	row->values[column] = compress_if_medium(messages->table, column, content);
	row->nulls[column] = false;
}

} // namespace queen
