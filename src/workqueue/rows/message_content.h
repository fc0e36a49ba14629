/*
 * message_content.h: a job's JSON, which its row holds either as jsonb or as text. Readers use only these functions.
 *
 * All of these raise. They return 0 for a job of bytes. A result is the stored value, possibly toasted, unless it had to
 * be converted; it is then allocated in the current memory context.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_MESSAGE_CONTENT_H
#define QUEEN_WORKQUEUE_ROWS_MESSAGE_CONTENT_H

#include "message/filter.h"
#include "message/printable.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

Datum message_jsonb(const MessageRow *row);

/* Of type json. */
Datum message_json(const MessageRow *row);

/* Free a result of those functions if it was converted. */
void message_json_free(const MessageRow *row, Datum json);

/* For a filter on the table. */
inline constexpr PartColumns message_parts = {message_col_id,	   no_column,			message_col_message,
											  message_col_headers, message_col_payload, message_col_message_text};

/* Replace a row's content. Text becomes jsonb if users may read the jsonb. */
void message_set_content(const MessageTable *messages, MessageRow *row, ValueForm form, Datum content);

} // namespace queen

#endif
