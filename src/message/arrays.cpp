/*
 * arrays.cpp: the arguments of calls that take many messages. See arrays.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "message/arrays.h"

#include "message/headers.h"
#include "message/job_type.h"
#include "message/json_text.h"
#include "server/memory/kept_memory.h"
#include "server/settings.h"

namespace queen
{

namespace
{

constexpr int max_messages = (int) ((MaxAllocSize - ARR_OVERHEAD_NONULLS(1)) / sizeof(core::Uuid));

void
check_length(const ArrayArgument *array, const ArrayArgument *first)
{
	if (array->is_given && array->count != first->count)
		raise_invalid(errmsg_plural("%s has %d element, but %s has %d", "%s has %d elements, but %s has %d",
									(unsigned long) array->count, array->name, array->count, first->name, first->count),
					  errhint("Give each array an element for every message; use null where a message has none."));
}

const ArrayArgument *
first_given(const Contents *contents)
{
	return contents->messages.is_given ? &contents->messages : &contents->payloads;
}

[[noreturn]] void
raise_not_one_content(const Contents *contents, int i)
{
	if (!contents->messages.is_given || !contents->payloads.is_given)
		raise_null_argument(element_name(first_given(contents), i));
	ereport(ERROR,
			(errcode(contents->messages.has(i) ? ERRCODE_INVALID_PARAMETER_VALUE : ERRCODE_NULL_VALUE_NOT_ALLOWED),
			 errmsg("exactly one of %s and %s must be null", element_name(&contents->messages, i),
					element_name(&contents->payloads, i)),
			 errhint("A message is either JSON or bytes.")));
}

} // namespace

const char *
element_name(const ArrayArgument *array, int i)
{
	return psprintf("%s[%d]", array->name, array->lower_bound + i);
}

ArrayArgument
array_argument(FunctionCallInfo fcinfo, int argno, const char *name, const Contents *contents)
{
	ArrayArgument result = {name, has_argument(fcinfo, argno), 0, 1, nullptr, nullptr};
	ArrayType *array;

	if (!result.is_given)
		return result;
	array = PG_GETARG_ARRAYTYPE_P(argno);
	/* the server copies a parameter several times, and so does a push */
	keep_memory_for(Size{6} * VARSIZE(array));
	if (ARR_NDIM(array) > 1)
		raise_invalid(errmsg("%s must have one dimension, not %d", name, ARR_NDIM(array)),
					  errhint("Pass a flat array with an element for each message. JSON goes into it as text."));
	if (ARR_NDIM(array) == 1)
	{
		if (ARR_DIMS(array)[0] > max_messages)
			ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
							errmsg("%s has too many elements: %d", name, ARR_DIMS(array)[0]),
							errhint("One call takes up to %d messages.", max_messages)));
		result.lower_bound = ARR_LBOUND(array)[0];
		deconstruct_array(array, ARR_ELEMTYPE(array), -1, false, TYPALIGN_INT, &result.values, &result.nulls,
						  &result.count);
	}
	if (contents != nullptr)
		check_length(&result, first_given(contents));
	return result;
}

Contents
contents_arguments(FunctionCallInfo fcinfo, int messages_argno, int payloads_argno)
{
	Contents contents = {array_argument(fcinfo, messages_argno, "messages", nullptr),
						 array_argument(fcinfo, payloads_argno, "payloads", nullptr), 0};

	if (!contents.messages.is_given && !contents.payloads.is_given)
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("messages and payloads must not both be null"),
						errhint("array_agg() of no rows is null; ARRAY(SELECT ...) is an empty array then.")));
	check_length(&contents.payloads, first_given(&contents));
	contents.count = first_given(&contents)->count;
	return contents;
}

Content
content_element(const Contents *contents, int i, const Jsonb *headers)
{
	return content_element(contents, i, stored_value(headers));
}

Content
content_element(const Contents *contents, int i, StoredValue headers)
{
	const bool raw = contents->payloads.has(i);
	const ArrayArgument *array = raw ? &contents->payloads : &contents->messages;

	if (raw == contents->messages.has(i))
		raise_not_one_content(contents, i);

	Content content = {array->values[i], array->bytes(i), raw, !raw};

	check_element(array, i, [&] {
		const CheckedJson checked = raw ? CheckedJson{} : json_text_check(content.bytes);

		if (const struct varlena *value = checked.replacement; value != nullptr)
			content = {PointerGetDatum(value),
					   {(const uint8 *) VARDATA_ANY(value), VARSIZE_ANY_EXHDR(value)},
					   false,
					   checked.is_text};
		content.has_white_space = checked.has_white_space;
		message_check_printable({content.bytes, value_form(content.raw, content.text)}, headers);
	});
	return content;
}

Name
name_element(const ArrayArgument *array, int i, const char *what)
{
	Name name = {};

	check_element(array, i, [&] { name = name_from_text((const text *) DatumGetPointer(array->values[i]), what); });
	return name;
}

Jsonb *
headers_element(const ArrayArgument *array, int i)
{
	Jsonb *headers = nullptr;

	if (!array->has(i))
		return nullptr;
	if (const Name type = type_as_sole_header(array->bytes(i)); type.data != nullptr)
		return headers_with_type(nullptr, type);
	check_element(array, i, [&] { headers = json_text_to_jsonb(array->bytes(i)); });
	if (!JB_ROOT_IS_OBJECT(headers))
		raise_invalid(errmsg("%s must be a JSON object", element_name(array, i)),
					  errhint("For example: '{\"trace\": \"abc\"}'. A message without headers has a null element."));
	return headers;
}

bool
headers_can_stay_text(const ArrayArgument *array, int i, bool record_producer)
{
	CheckedJson checked = {};

	if (!array->has(i) || record_producer || *setting_traceparent() != '\0')
		return false;

	const core::ByteView json = array->bytes(i);

	/* an escape could disguise the name of the producer's header */
	if (json.empty() || json.front() != '{' || memchr(json.data(), '\\', json.size()) != nullptr ||
		memmem(json.data(), json.size(), producer_header, strlen(producer_header)) != nullptr ||
		memmem(json.data(), json.size(), results_header, strlen(results_header)) != nullptr)
		return false;
	check_element(array, i, [&] { checked = json_text_check(json); });
	return checked.replacement == nullptr;
}

bool
element_repeats(const ArrayArgument *array, int i)
{
	if (!array->has(i) || !array->has(i - 1))
		return array->has(i) == array->has(i - 1);

	const core::ByteView own = array->bytes(i);
	const core::ByteView previous = array->bytes(i - 1);

	return own.size() == previous.size() && memcmp(own.data(), previous.data(), own.size()) == 0;
}

Datum
id_array(int count, core::Uuid **ids)
{
	const Size size = ARR_OVERHEAD_NONULLS(1) + sizeof(core::Uuid) * (Size) count;
	ArrayType *array;

	*ids = nullptr;
	if (count == 0)
		return PointerGetDatum(construct_empty_array(UUIDOID));
	array = (ArrayType *) palloc0(size);
	SET_VARSIZE(array, size);
	array->ndim = 1;
	array->elemtype = UUIDOID;
	ARR_DIMS(array)[0] = count;
	ARR_LBOUND(array)[0] = 1;
	*ids = (core::Uuid *) ARR_DATA_PTR(array);
	return PointerGetDatum(array);
}

} // namespace queen
