/*
 * json_fields.cpp: the fields of a JSON object, as values of SQL types. See json_fields.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "server/calls/json_fields.h"

#include "server/calls/json.h"

#include <array>

namespace queen
{

namespace
{

const char *
hint_for(Oid type)
{
	switch (type)
	{
		case BOOLOID:
			return "Give true or false.";
		case INT8OID:
		case INT4OID:
			return "Give an integer.";
		case INTERVALOID:
			return "Give a number of seconds, or an interval as a string, such as \"10 minutes\".";
		case TIMESTAMPTZOID:
			return "Give a string such as \"2030-01-31T12:00:00Z\".";
		case UUIDOID:
			return "Give a UUID as a string.";
		case BYTEAOID:
			return "Give a string in base64, or in the hex format of bytea.";
		default:
			return "Give a string.";
	}
}

/* uuid_in calls strtoul for each byte, so it gets only the spellings that uuid_out does not use. */
Datum
uuid_from_string(std::string_view string)
{
	static constexpr auto digits = [] {
		std::array<int8, 256> table;

		table.fill(-1);
		for (int8 i = 0; i < 16; i++)
			table[(uint8) "0123456789abcdef"[i]] = i;
		return table;
	}();
	auto *uuid = (pg_uuid_t *) palloc(sizeof(pg_uuid_t));
	const auto *at = (const uint8 *) string.data();
	bool is_usual = string.size() == 2 * UUID_LEN + 4;

	for (int i = 0; is_usual && i < UUID_LEN; i++, at += 2)
	{
		if (i == 4 || i == 6 || i == 8 || i == 10)
			is_usual = *at++ == '-';
		is_usual &= digits[at[0]] >= 0 && digits[at[1]] >= 0;
		uuid->data[i] = (uint8) (digits[at[0]] * 16 + digits[at[1]]);
	}
	return is_usual ? UUIDPGetDatum(uuid)
					: DirectFunctionCall1(uuid_in, CStringGetDatum(pnstrdup(string.data(), string.size())));
}

Datum
from_string(std::string_view string, Oid type)
{
	const auto as_text = [&] { return PointerGetDatum(cstring_to_text_with_len(string.data(), (int) string.size())); };

	if (type == TEXTOID)
		return as_text();
	if (type == UUIDOID)
		return uuid_from_string(string);
	/* to_jsonb writes a bytea in hex format, and base64 has no backslash */
	if (type == BYTEAOID && !string.starts_with("\\x"))
		return DirectFunctionCall2(binary_decode, as_text(), CStringGetTextDatum("base64"));
	return DirectFunctionCall3(type == BYTEAOID		 ? byteain
							   : type == INTERVALOID ? interval_in
													 : timestamptz_in,
							   CStringGetDatum(pnstrdup(string.data(), string.size())), ObjectIdGetDatum(InvalidOid),
							   Int32GetDatum(-1));
}

Datum
convert(JsonbValue *value, Oid type)
{
	if (value->type == jbvBool && type == BOOLOID)
		return BoolGetDatum(value->val.boolean);
	if (value->type == jbvString && type != INT4OID && type != INT8OID && type != BOOLOID)
		return from_string({value->val.string.val, (Size) value->val.string.len}, type);
	if (value->type == jbvNumeric && (type == INTERVALOID || type == INT4OID || type == INT8OID))
	{
		const Datum number = DirectFunctionCall1(numeric_float8, NumericGetDatum(value->val.numeric));
		Interval second = {USECS_PER_SEC};

		if (type == INTERVALOID)
			return DirectFunctionCall2(interval_mul, IntervalPGetDatum(&second), number);
		if (DatumGetFloat8(number) == std::rint(DatumGetFloat8(number)))
			return type == INT4OID ? DirectFunctionCall1(dtoi4, number)
								   : DirectFunctionCall1(numeric_int8, NumericGetDatum(value->val.numeric));
	}

	raise_invalid(errmsg("value %s has the wrong type", json_excerpt(*value)));
}

[[noreturn]] void
raise_unknown(std::string_view name, std::span<const JsonField> fields, const char *what)
{
	const char *valid = "";

	for (Size i = 0; i + 1 < fields.size(); i++)
		valid = psprintf("%s%s, ", valid, fields[i].name);
	raise_invalid(errmsg("unknown %s \"%.*s\"", what, clipped_length(name.data(), (int) name.size(), 64), name.data()),
				  fields.empty()	   ? errhint("This function has no %ss.", what)
				  : fields.size() == 1 ? errhint("The only %s is %s.", what, fields[0].name)
									   : errhint("Valid %ss are %sand %s.", what, valid, fields.back().name));
}

/* Many languages write an empty list or map as null. */
bool
is_absent(Jsonb *value)
{
	JsonbValue scalar;

	return value == nullptr || (JsonbExtractScalar(&value->root, &scalar) && scalar.type == jbvNull);
}

} // namespace

void
json_fields_read(JsonbContainer *object, std::span<const JsonField> fields, NullableDatum *values, const char *what)
{
	JsonbIterator *members = JsonbIteratorInit(object);
	JsonbValue key;
	JsonbValue value;

	Assert(JsonContainerIsObject(object));
	std::fill_n(values, fields.size(), NullableDatum{0, true});
	(void) JsonbIteratorNext(&members, &key, true);
	while (JsonbIteratorNext(&members, &key, true) == WJB_KEY)
	{
		const Size index = json_field_index({key.val.string.val, (Size) key.val.string.len}, fields, what);

		(void) JsonbIteratorNext(&members, &value, true);
		values[index] = json_field_value(&value, fields[index], what);
	}
}

Size
json_field_index(std::string_view name, std::span<const JsonField> fields, const char *what)
{
	const auto field = std::ranges::find(fields, name, &JsonField::name);

	if (field == fields.end())
		raise_unknown(name, fields, what);
	return (Size) (field - fields.begin());
}

NullableDatum
json_field_value(JsonbValue *value, const JsonField &field, const char *what)
{
	NullableDatum result = {0, value->type == jbvNull};
	const auto name_field = [&](ErrorData *error) {
		error->message = psprintf("invalid %s \"%s\": %s", what, field.name, error->message);
		error->hint = pstrdup(hint_for(field.type));
	};

	if (result.isnull && field.is_filter)
		ereport(ERROR, (errcode(ERRCODE_NULL_VALUE_NOT_ALLOWED), errmsg("%s \"%s\" must not be null", what, field.name),
						errhint("Skip the call if there is no value. If you mean no restriction, omit the %s.", what)));
	if (!result.isnull && field.type == JSONBOID)
		result.value = JsonbPGetDatum(JsonbValueToJsonb(value));
	else if (!result.isnull)
		amend_errors([&] { result.value = convert(value, field.type); }, name_field);
	return result;
}

void
json_object_read(Jsonb *object, const char *name, std::span<const JsonField> fields, NullableDatum *values,
				 const char *what)
{
	if (is_absent(object))
		std::fill_n(values, fields.size(), NullableDatum{0, true});
	else if (JB_ROOT_IS_OBJECT(object))
		json_fields_read(&object->root, fields, values, what);
	else
		raise_invalid(errmsg("%s must be a JSON object", name));
}

std::span<Jsonb *>
json_array_read(Jsonb *array, const char *name)
{
	if (is_absent(array))
		return {};
	if (!JB_ROOT_IS_ARRAY(array) || JB_ROOT_IS_SCALAR(array))
		raise_invalid(errmsg("%s must be a JSON array", name));

	const std::span elements((Jsonb **) palloc(sizeof(Jsonb *) * JB_ROOT_COUNT(array)), JB_ROOT_COUNT(array));
	JsonbIterator *iterator = JsonbIteratorInit(&array->root);
	JsonbValue value;

	(void) JsonbIteratorNext(&iterator, &value, true);
	for (Jsonb *&element : elements)
	{
		(void) JsonbIteratorNext(&iterator, &value, true);
		element = JsonbValueToJsonb(&value);
	}
	return elements;
}

int
json_option_choice(NullableDatum option, const char *name, std::initializer_list<const char *> words, int otherwise)
{
	if (option.isnull)
		return otherwise;

	const char *value = name_to_cstring(json_field_name(option, name));
	const char *valid = "";

	for (const char *const &word : words)
	{
		if (strcmp(value, word) == 0)
			return (int) (&word - words.begin());
		valid = psprintf("%s%s\"%s\"", valid, *valid == '\0' ? "" : &word + 1 == words.end() ? " and " : ", ", word);
	}
	raise_invalid(errmsg("invalid value for option \"%s\": \"%s\"", name, excerpt(value)),
				  errhint("Valid values are %s.", valid));
}

int32
json_option_count(NullableDatum option, const char *name, int32 most, int32 otherwise)
{
	const int32 value = DatumGetInt32(option.value);

	if (option.isnull)
		return otherwise;
	if (value < 1 || value > most)
		raise_invalid(errmsg("option \"%s\" value %d is out of range", name, value),
					  errhint("The value must be between 1 and %d.", most));
	return value;
}

Jsonb *
jsonb_with_string(Jsonb *object, const char *key, Name value)
{
	JsonbPair pair = {json_string_value(name_from_cstring(key)), json_string_value(value)};
	JsonbValue single = {};

	single.type = jbvObject;
	single.val.object.nPairs = 1;
	single.val.object.pairs = &pair;

	const Datum added = JsonbPGetDatum(JsonbValueToJsonb(&single));

	return DatumGetJsonbP(object == nullptr ? added : DirectFunctionCall2(jsonb_concat, JsonbPGetDatum(object), added));
}

} // namespace queen
