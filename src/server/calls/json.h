/*
 * json.h: building small jsonb objects, with the server's own escaping and parser. Raises; takes no locks.
 */
#ifndef QUEEN_SERVER_CALLS_JSON_H
#define QUEEN_SERVER_CALLS_JSON_H

#include "server/calls/clipping.h"
#include "server/calls/errors.h"

namespace queen
{

/* As a JSON string, with its quotes. */
inline char *
json_string(const char *value)
{
	StringInfoData out;

	initStringInfo(&out);
	escape_json(&out, value);
	return out.data;
}

inline Datum
jsonb_parse(const char *json)
{
	return DirectFunctionCall1(jsonb_in, CStringGetDatum(json));
}

/* The object, or an empty one if that is null, with a key set to a value in JSON. */
inline Jsonb *
jsonb_with(Jsonb *object, const char *key, const char *value)
{
	const Datum pair = jsonb_parse(psprintf("{%s: %s}", json_string(key), value));

	return DatumGetJsonbP(object == nullptr ? pair : DirectFunctionCall2(jsonb_concat, JsonbPGetDatum(object), pair));
}

/* The value of a key; null if it is missing, or the object is null. */
inline JsonbValue *
jsonb_member(Jsonb *object, const char *key)
{
	if (object == nullptr || !JB_ROOT_IS_OBJECT(object))
		return nullptr;
	return getKeyJsonValueFromContainer(&object->root, key, (int) strlen(key), nullptr);
}

/* A string, in place. Its data is null if the value is missing or of another type. */
inline Name
json_string_of(const JsonbValue *value)
{
	return value != nullptr && value->type == jbvString ? Name{value->val.string.val, value->val.string.len} : Name{};
}

inline Name
jsonb_string(Jsonb *object, const char *key)
{
	return json_string_of(jsonb_member(object, key));
}

/* The same as a terminated copy, or null. */
inline char *
jsonb_cstring(Jsonb *object, const char *key)
{
	const Name value = jsonb_string(object, key);

	return value.data != nullptr ? name_to_cstring(value) : nullptr;
}

/* These return otherwise if the value is missing, or no number. */
inline double
json_float_of(const JsonbValue *value, double otherwise = 0)
{
	if (value == nullptr || value->type != jbvNumeric)
		return otherwise;
	return DatumGetFloat8(DirectFunctionCall1(numeric_float8_no_overflow, NumericGetDatum(value->val.numeric)));
}

inline int64
jsonb_integer(Jsonb *object, const char *key, int64 otherwise)
{
	const JsonbValue *value = jsonb_member(object, key);

	if (value == nullptr || value->type != jbvNumeric)
		return otherwise;
	return DatumGetInt64(DirectFunctionCall1(numeric_int8, NumericGetDatum(value->val.numeric)));
}

inline JsonbValue
json_string_value(Name name)
{
	JsonbValue value = {jbvString};

	value.val.string = {name.size, const_cast<char *>(name.data)};
	return value;
}

inline Jsonb *
jsonb_without(Jsonb *object, const char *key)
{
	return DatumGetJsonbP(DirectFunctionCall2(jsonb_delete, JsonbPGetDatum(object), CStringGetTextDatum(key)));
}

/* A value, as JSON. */
inline char *
json_of(JsonbValue *value)
{
	return JsonbToCString(nullptr, &JsonbValueToJsonb(value)->root, 0);
}

/* As much of it as an error message shows. A few kB of numbers such as 1e131071 would print as gigabytes. */
inline const char *
json_excerpt(JsonbValue value)
{
	constexpr int most = 256;

	if (value.type == jbvBinary && JsonContainerIsScalar(value.val.binary.data))
		(void) JsonbExtractScalar(value.val.binary.data, &value);
	if (value.type == jbvBinary && value.val.binary.len > most)
		return JsonContainerIsObject(value.val.binary.data) ? "{...}" : "[...]";
	if (value.type == jbvString)
		value.val.string.len = clipped_length(value.val.string.val, value.val.string.len, most);
	return excerpt(json_of(&value));
}

inline const char *
json_excerpt(Jsonb *whole)
{
	JsonbValue value;

	JsonbToJsonbValue(whole, &value);
	return json_excerpt(value);
}

/* Call visit(key, value) for each member of an object. */
template <typename Visit>
void
jsonb_each_member(Jsonb *object, Visit visit)
{
	JsonbIterator *iterator = JsonbIteratorInit(&object->root);
	JsonbIteratorToken token;
	JsonbValue value;
	const char *key = "";

	while ((token = JsonbIteratorNext(&iterator, &value, true)) != WJB_DONE)
		if (token == WJB_KEY)
			key = pnstrdup(value.val.string.val, (Size) value.val.string.len);
		else if (token == WJB_VALUE)
			visit(key, &value);
}

} // namespace queen

#endif
