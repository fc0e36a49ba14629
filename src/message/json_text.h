/*
 * json_text.h: JSON messages that are stored as text, and become jsonb only for a reader that asks for it.
 *
 * A stored text must convert in every later session, or it would block its partition for good. And it must hold nothing
 * that its jsonb lacks, or an erasure would miss that. README.md says how both are ensured. These functions raise, and take no locks.
 */
#ifndef QUEEN_MESSAGE_JSON_TEXT_H
#define QUEEN_MESSAGE_JSON_TEXT_H

#include "core/types.h"
#include "server/pg.h"

namespace queen
{

/* How a text is to be stored. */
struct CheckedJson
{
	const struct varlena *replacement; /* in the current memory context; null if the text is stored as it is */
	bool is_text;					   /* otherwise the replacement is a jsonb */
	bool has_white_space;			   /* it is text, which json_text_compact would shorten */
};

/* Check a text, and raise the error of the cast to jsonb if that would fail. */
CheckedJson json_text_check(core::ByteView json);

/* A copy of a checked text without the white space between its tokens. */
Datum json_text_compact(core::ByteView json);

/* The jsonb of a text, in the current memory context, where nothing else is left behind. */
Jsonb *json_text_to_jsonb(core::ByteView json);

/* The same for a stored text, which may be toasted. */
Jsonb *json_datum_to_jsonb(Datum json);

/* A frame's message or headers as a jsonb in the current memory context, whichever way they are stored. */
Jsonb *stored_jsonb(core::ByteView bytes, bool is_text);

} // namespace queen

#endif
