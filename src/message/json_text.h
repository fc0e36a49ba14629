/*
 * json_text.h: JSON messages that are stored as text, and become jsonb only for a reader that asks for it.
 *
 * A stored text must convert in every later session, or it would block its partition for good. README.md says how that
 * is ensured. These functions raise, and take no locks.
 */
#ifndef QUEEN_MESSAGE_JSON_TEXT_H
#define QUEEN_MESSAGE_JSON_TEXT_H

#include "core/types.h"
#include "server/pg.h"

namespace queen
{

/*
 * Check a text, and raise the error of the cast to jsonb if that would fail. Returns null if the text can be stored as
 * it is. Otherwise the caller must store the jsonb that is returned, in the current memory context.
 */
Jsonb *json_text_check(core::ByteView json);

/* The jsonb of a text, in the current memory context, where nothing else is left behind. */
Jsonb *json_text_to_jsonb(core::ByteView json);

/* The same for a stored value of type json, which may be toasted. */
Jsonb *json_datum_to_jsonb(Datum json);

} // namespace queen

#endif
