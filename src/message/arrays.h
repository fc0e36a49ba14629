/*
 * arrays.h: the arguments of calls that take many messages, as arrays with an element for each.
 *
 *     const Contents contents = contents_arguments(fcinfo, arg_messages, arg_payloads);
 *     const ArrayArgument keys = array_argument(fcinfo, arg_keys, "keys", &contents);
 *
 *     for (int i = 0; i < contents.count; i++)
 *     {
 *         const Content content = content_element(&contents, i, headers);
 *         if (keys.has(i))
 *             key = name_element(&keys, i, "key");
 *     }
 *
 * Arrays are matched by position, from 0, whatever their lower bounds. An error names the element by its subscript in
 * SQL. All functions raise, and allocate in the current memory context. No locks.
 */
#ifndef QUEEN_MESSAGE_ARRAYS_H
#define QUEEN_MESSAGE_ARRAYS_H

#include "core/types.h"
#include "message/printable.h"
#include "server/calls/errors.h"
#include "server/calls/json_fields.h"

namespace queen
{

/* An argument of type text[] or bytea[]. One that is null has no elements. */
struct ArrayArgument
{
	const char *name;
	bool is_given;
	int count;
	int lower_bound;
	Datum *values; /* never toasted */
	bool *nulls;

	bool
	has(int i) const
	{
		return i < count && !nulls[i];
	}

	core::ByteView
	bytes(int i) const
	{
		const struct varlena *value = (const struct varlena *) DatumGetPointer(values[i]);

		return {(const uint8 *) VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)};
	}
};

/* The arguments messages and payloads. */
struct Contents
{
	ArrayArgument messages;
	ArrayArgument payloads;
	int count;
};

/* One of them must be given (22004), both have the same length (22023), and their ids fit into an array (54000). */
Contents contents_arguments(FunctionCallInfo fcinfo, int messages_argno, int payloads_argno);

/* An array of one dimension, and as long as the contents unless those are null (22023). */
ArrayArgument array_argument(FunctionCallInfo fcinfo, int argno, const char *name, const Contents *contents);

/* What a message is to be stored as: bytes, JSON text, or else jsonb. */
struct Content
{
	Datum value; /* a varlena, possibly with a short header */
	core::ByteView bytes;
	bool raw;
	bool text;
	bool has_white_space; /* see CheckedJson */
};

/* Message i: exactly one of both elements (22004, 22023), valid, and not too large with its headers, which may be null. */
Content content_element(const Contents *contents, int i, const Jsonb *headers);
Content content_element(const Contents *contents, int i, StoredValue headers);

/* Element i, which is not null, as a name; see name_argument. */
Name name_element(const ArrayArgument *array, int i, const char *what);

/* Element i as a JSON object (22023), or null if the element is null or missing. */
Jsonb *headers_element(const ArrayArgument *array, int i);

/*
 * Can element i be stored as it is? Then it is a valid object, from which headers_traced and headers_with_producer would
 * take nothing, and to which they would add nothing.
 */
bool headers_can_stay_text(const ArrayArgument *array, int i, bool record_producer);

/* Is element i, which is above 0, the same as the one before? */
bool element_repeats(const ArrayArgument *array, int i);

/* Element i as SQL names it, such as messages[3]. */
const char *element_name(const ArrayArgument *array, int i);

/* Run a check of element i, so that its errors name the element. */
template <typename Check>
void
check_element(const ArrayArgument *array, int i, Check check)
{
	amend_errors(
		check, [&](ErrorData *error) { error->message = psprintf("%s: %s", element_name(array, i), error->message); });
}

/* A uuid[] of this length, whose elements the caller must fill in through *ids. */
Datum id_array(int count, core::Uuid **ids);

} // namespace queen

#endif
