/*
 * json_fields.h: reading a JSON object as if its fields were the arguments of a function. Raises; takes no locks.
 */
#ifndef QUEEN_SERVER_CALLS_JSON_FIELDS_H
#define QUEEN_SERVER_CALLS_JSON_FIELDS_H

#include "server/calls/clipping.h"
#include "server/calls/errors.h"
#include "server/pg.h"

namespace queen
{

struct JsonField
{
	const char *name;
	Oid type;				/* jsonb, text, boolean, integer, bigint, uuid, interval, timestamptz or bytea */
	bool is_filter = false; /* omitting it widens a change or a grant, so a JSON null raises 22004 */
};

/*
 * Set values[i] to the value of fields[i]; a missing field and a JSON null are null. Unknown fields and wrong values raise an
 * error of class 22. what is "field" or "option".
 */
void json_fields_read(JsonbContainer *object, std::span<const JsonField> fields, NullableDatum *values,
					  const char *what);

/* Its two steps for each member. */
Size json_field_index(std::string_view name, std::span<const JsonField> fields, const char *what);
NullableDatum json_field_value(JsonbValue *value, const JsonField &field, const char *what);

/* As json_fields_read, for a value, called name, that must be an object. A null pointer counts as an empty one. */
void json_object_read(Jsonb *object, const char *name, std::span<const JsonField> fields, NullableDatum *values,
					  const char *what = "field");

/* The elements of a value that must be an array (22023), or a null pointer. */
std::span<Jsonb *> json_array_read(Jsonb *array, const char *name);

/* Like jsonb_with, but prints and parses nothing. */
Jsonb *jsonb_with_string(Jsonb *object, const char *key, Name value);

/* An option of type integer, from 1 to most (22023). */
int32 json_option_count(NullableDatum option, const char *name, int32 most, int32 otherwise);

/* An option of type text: the index of its value among the words (22023). */
int json_option_choice(NullableDatum option, const char *name, std::initializer_list<const char *> words,
					   int otherwise = 0);

inline bool
json_option_flag(NullableDatum option, bool otherwise = false)
{
	return option.isnull ? otherwise : DatumGetBool(option.value);
}

/* A field of type jsonb; null if it is missing. */
inline Jsonb *
json_field_jsonb(NullableDatum field)
{
	return field.isnull ? nullptr : DatumGetJsonbP(field.value);
}

/* For a function whose last argument is options, of which it has none yet. */
inline void
check_no_options(FunctionCallInfo fcinfo)
{
	json_object_read(json_field_jsonb(fcinfo->args[PG_NARGS() - 1]), "options", {}, nullptr, "option");
}

/* A field of type text, with the checks of name_argument. */
inline Name
json_field_name(NullableDatum field, const char *what)
{
	if (field.isnull)
		raise_null_argument(what);
	return name_from_text(DatumGetTextPP(field.value), what);
}

/* Run fn. If it rejects a value, let amend(error) say which one: many drivers do not show an error's context. */
template <typename Fn, typename Amend>
void
amend_errors(Fn fn, Amend amend)
{
	MemoryContext context = CurrentMemoryContext;

	PG_TRY();
	{
		/* in a frame of its own, or gcc warns that longjmp may clobber fn's variables */
		[&]() pg_noinline { fn(); }();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);

		ErrorData *error = CopyErrorData();

		FlushErrorState();
		if (ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_DATA_EXCEPTION)
			clip_error(error);
		if (ERRCODE_TO_CATEGORY(error->sqlerrcode) != ERRCODE_OPERATOR_INTERVENTION)
			amend(error);
		ReThrowError(error);
	}
	PG_END_TRY();
}

} // namespace queen

#endif
