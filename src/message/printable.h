/*
 * printable.h: whether a value can be printed and read back, as every dump, export and driver does. See README.md.
 *
 * The checks raise 54000. They do not read small values. No locks.
 */
#ifndef QUEEN_MESSAGE_PRINTABLE_H
#define QUEEN_MESSAGE_PRINTABLE_H

#include "core/segment.h"
#include "server/pg.h"

namespace queen
{

enum class ValueForm
{
	bytes,
	text, /* JSON that json_text_check has let stay text */
	jsonb,
};

/* A value without its varlena header. It need not be aligned, and is empty if there is none. */
struct StoredValue
{
	core::ByteView bytes;
	ValueForm form;
};

/* The datum may be 0, or toasted. */
StoredValue stored_value(Datum value, ValueForm form);

inline StoredValue
stored_value(const Jsonb *value)
{
	return stored_value(PointerGetDatum(value), ValueForm::jsonb);
}

inline ValueForm
value_form(bool raw, bool is_text = false)
{
	return raw ? ValueForm::bytes : is_text ? ValueForm::text : ValueForm::jsonb;
}

inline StoredValue
frame_content(const core::Frame *frame)
{
	return {frame->payload, value_form(frame->raw, frame->text)};
}

inline StoredValue
frame_headers(const core::Frame *frame)
{
	return {frame->headers, value_form(false, frame->text_headers)};
}

/* Even if it is full of numbers like 1e131071, a value of this size prints as less than 200 MB. */
inline constexpr Size surely_printable = Size{16} << 10;

/* An upper bound on the size of a value as text. It is a close one if it exceeds `limit`. */
Size printed_size(StoredValue value, Size limit);

/* Would a jsonb still be readable so many levels deep in a message? */
bool jsonb_may_be_nested(const Jsonb *value, int levels);

/* For each new message. Includes message_check_size. */
void message_check_printable(StoredValue content, StoredValue headers);

/* Is it within those sizes, with room for the headers that queen adds? Does not raise. */
bool message_has_room(StoredValue content, StoredValue headers);

/* For a job's result, which is a jsonb, and for the text of an error. Each may be 0, or toasted. */
void result_check_printable(Datum result);
void error_check_printable(Datum error);

/* Versions before 1.3 stored anything. Call this before printing a part of a message, so that the error names it. */
void stored_check_printable(StoredValue value, const core::Uuid &message_id);

/* Why a row with these values endangers a dump or an export, or null. */
const char *unprintable_reason(std::initializer_list<StoredValue> values);

} // namespace queen

#endif
