/*
 * filter.cpp: which messages a function lists, redrives or erases. See filter.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "message/filter.h"

#include "message/headers.h"
#include "message/job_type.h"
#include "message/json_text.h"
#include "message/redriven.h"
#include "server/calls/call_site.h"
#include "server/calls/clipping.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"

namespace queen
{

namespace
{

constexpr int max_warnings = 10;

constexpr const char *id_variable = "queen_id";
constexpr const char *codec_member = "queen_codec";

/* The parts of a message; 0 for those that it lacks. */
struct MessageParts
{
	Datum id;
	Datum message;
	Datum headers;
	Name type;
};

IdSet
id_set_of(ArrayType *array)
{
	IdSet set = {};
	const auto [ids, nulls, count] = array_elements(array);

	set.create("queen filter ids");
	for (int i = 0; i < count; i++)
	{
		if (nulls[i])
			raise_null_argument("an element of message_ids");
		(void) set.enter(uuid_from_datum(ids[i]));
	}
	return set;
}

void
check_object(Jsonb *value, const char *what)
{
	if (value != nullptr && !JB_ROOT_IS_OBJECT(value))
		raise_invalid(errmsg("%s must be a JSON object, not %s", what, json_excerpt(value)),
					  errhint("Pass an object such as {\"customer\": 42}."));
}

/* Every object contains the empty one, so that would select everything. */
void
check_not_empty(Jsonb *value, const char *what, const char *hint)
{
	if (value != nullptr && JB_ROOT_COUNT(value) == 0)
		raise_invalid(errmsg("%s must not be %s", what, JsonbToCString(nullptr, &value->root, 0)), errhint("%s", hint));
}

/* Remove a member of the criterion headers, if it is a string. Its data is null otherwise. */
Name
take_string(Filter *filter, const char *name)
{
	const Name value = jsonb_string(filter->headers, name);

	if (value.data != nullptr)
		filter->headers = jsonb_without(filter->headers, name);
	return value;
}

/* The same if it has this value. */
bool
take_flag(Filter *filter, const char *name, bool wanted)
{
	const JsonbValue *value = jsonb_member(filter->headers, name);

	if (value == nullptr || value->type != jbvBool || value->val.boolean != wanted)
		return false;
	filter->headers = jsonb_without(filter->headers, name);
	return true;
}

/* A shorter one would select other jobs by chance. */
const char *
checked_id_suffix(Name given)
{
	const char *suffix = name_to_cstring(given);

	if (given.size < 8 || given.size > 12 || suffix[strspn(suffix, "0123456789abcdefABCDEF")] != '\0')
		raise_invalid(errmsg("invalid value for queen_id_suffix: %s",
							 json_string(pnstrdup(suffix, (Size) clipped_length(suffix, given.size, 64)))),
					  errhint("Pass the last 8 to 12 hexadecimal digits of a message id."));
	return suffix;
}

/*
 * Some criteria are passed as members of headers. One that is null stays there, and selects nothing: it may be a
 * variable that was not set.
 */
void
take_computed_headers(Filter *filter, const FilterArguments &at)
{
	const Jsonb *given = filter->headers;
	const Name type = take_string(filter, type_header);
	const Name id_suffix = take_string(filter, "queen_id_suffix");

	filter->type = type_clipped(type.data, type.size);
	filter->is_untyped = take_flag(filter, type_header, false);
	if (id_suffix.data != nullptr)
		filter->id_suffix = checked_id_suffix(id_suffix);
	if (const Name time = at.has_states ? take_string(filter, "queen_as_of") : Name{}; time.data != nullptr)
		filter->as_of = DatumGetTimestampTz(DirectFunctionCall3(timestamptz_in,
																CStringGetDatum(datetime_input(name_to_cstring(time))),
																ObjectIdGetDatum(InvalidOid), Int32GetDatum(-1)));
	if (const Name ids = at.has_states ? take_string(filter, "queen_ids") : Name{}; ids.data != nullptr)
		filter->ids =
			id_set_of(DatumGetArrayTypeP(OidInputFunctionCall(F_ARRAY_IN, name_to_cstring(ids), UUIDOID, -1)));
	if (at.has_errors)
	{
		filter->is_in_flow = take_flag(filter, "queen_in_flow", true);
		filter->cause = take_string(filter, "queen_cause");
		filter->needs_cause = filter->cause.data != nullptr || take_flag(filter, "queen_cause", true);
		if (const Name part = take_string(filter, "queen_error"); part.data != nullptr)
			filter->error = cstring_to_text_with_len(part.data, part.size);
		if (filter->error != nullptr && VARSIZE_ANY_EXHDR(filter->error) == 0)
			raise_invalid(errmsg("queen_error must not be empty"),
						  errhint("Pass a part of the error, such as \"timeout\"."));
	}
	/* or it would leave out the messages that have no headers */
	if (filter->headers != given && JB_ROOT_COUNT(filter->headers) == 0)
		filter->headers = nullptr;
}

/* Does the path use a variable that vars lacks? Then it becomes null, for messages that have no value for it. */
bool
declare_variable(Filter *filter, const char *name)
{
	const char *path = DatumGetCString(DirectFunctionCall1(jsonpath_out, PointerGetDatum(filter->matching)));

	if (strstr(path, psprintf("$\"%s\"", name)) == nullptr || jsonb_member(filter->vars, name) != nullptr)
		return false;
	filter->vars = jsonb_with(filter->vars, name, "null");
	return true;
}

/* Does the path read the message, and not only variables? A $ within a string counts too. */
bool
reads_message(const varlena *matching)
{
	const char *path = DatumGetCString(DirectFunctionCall1(jsonpath_out, PointerGetDatum(matching)));

	while ((path = strchr(path, '$')) != nullptr)
		if (*++path != '"')
			return true;
	return false;
}

/* The result of the path for a message, or null if there is not exactly one. */
const JsonbValue *
evaluate(const Filter *filter, Datum message, Jsonb *vars)
{
	Jsonb *results = DatumGetJsonbP(DirectFunctionCall4(
		jsonb_path_query_array, message, PointerGetDatum(filter->matching), JsonbPGetDatum(vars), BoolGetDatum(true)));

	return JB_ROOT_COUNT(results) == 1 ? getIthJsonbValueFromContainer(&results->root, 0) : nullptr;
}

/* A predicate is true, false or unknown for any message. Another path would silently select nothing. */
void
check_predicate(const Filter *filter)
{
	const JsonbValue *result = evaluate(filter, jsonb_parse("{}"), filter->vars);

	if (result == nullptr || (result->type != jbvBool && result->type != jbvNull))
		raise_invalid(
			errmsg("matching must be a predicate, not %s",
				   excerpt(DatumGetCString(DirectFunctionCall1(jsonpath_out, PointerGetDatum(filter->matching))))),
			errhint("Write a comparison such as $.customer == 42, or wrap the path in exists()."));
}

/* A redriven message has a new id, and earlier ones in its headers. */
bool
meets_ids(const IdSet *ids, const MessageParts *parts)
{
	if (ids->table == nullptr)
		return true;
	if (parts->id == 0)
		return false;

	const core::Uuid id = uuid_from_datum(parts->id);
	const EarlierIds earlier = earlier_ids(id, parts->headers);

	return ids->find(id) != nullptr || ids->find(earlier.previous) != nullptr || ids->find(earlier.first) != nullptr;
}

bool
meets_id_suffix(const char *suffix, Datum id)
{
	char digits[2 * UUID_LEN + 1] = {};

	if (suffix == nullptr || id == 0)
		return suffix == nullptr;
	(void) hex_encode((const char *) DatumGetPointer(id), UUID_LEN, digits);
	return pg_strcasecmp(std::end(digits) - 1 - strlen(suffix), suffix) == 0;
}

bool
meets_key(const char *wanted, Datum headers)
{
	return wanted == nullptr || name_view(jsonb_string((Jsonb *) DatumGetPointer(headers), key_header)) == wanted;
}

bool
meets_containment(Jsonb *wanted, Datum value)
{
	return wanted == nullptr ||
		   (value != 0 && DatumGetBool(DirectFunctionCall2(jsonb_contains, value, JsonbPGetDatum(wanted))));
}

bool
meets_predicate(const Filter *filter, const MessageParts *parts)
{
	Jsonb *vars = filter->vars;
	const JsonbValue *result;

	if (filter->matching == nullptr)
		return true;
	if (parts->message == 0 && !filter->binds_type && !filter->binds_id)
		return false;
	if (filter->binds_type && parts->type.data != nullptr)
		vars = jsonb_with_string(vars, type_header, parts->type);
	if (filter->binds_id && parts->id != 0)
		vars = jsonb_with_string(vars, id_variable, name_from_cstring(uuid_text(uuid_from_datum(parts->id))));
	result = evaluate(filter, parts->message != 0 ? parts->message : jsonb_parse("null"), vars);
	return result != nullptr && result->type == jbvBool && result->val.boolean;
}

/* Errors that come from one message's content: nested too deeply, or a time that the path cannot compare. */
bool
is_caused_by_message(int code)
{
	return ERRCODE_TO_CATEGORY(code) == ERRCODE_PROGRAM_LIMIT_EXCEEDED ||
		   ERRCODE_TO_CATEGORY(code) == ERRCODE_DATA_EXCEPTION || code == ERRCODE_FEATURE_NOT_SUPPORTED;
}

const char *
untestable_text(const MessageParts *parts, const char *reason)
{
	return psprintf("could not test %s: %s",
					parts->id == 0 ? "the message of a cron rule"
								   : psprintf("message %s", uuid_text(uuid_from_datum(parts->id))),
					reason);
}

/* A test of the envelope would miss the messages that are meant, or, if it is negated, select all others too. */
void
refuse_encrypted(const Filter *filter, const MessageParts *parts)
{
	constexpr int code = ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE;
	constexpr const char *hint = "Select encrypted messages by their ids, key, partition or headers.";
	const char *message = untestable_text(parts, "it is encrypted");

	if (filter->untestable == nullptr)
		ereport(ERROR, (errcode(code), errmsg("%s", message), errhint("%s", hint)));
	filter->untestable(filter->owner, code, message, hint);
}

void
report_untestable(const Filter *filter, const MessageParts *parts, const ErrorData *error)
{
	const char *message = untestable_text(parts, error->message);

	if (filter->untestable != nullptr)
		filter->untestable(
			filter->owner, error->sqlerrcode, message,
			"If it must go too, erase it by message_ids, or remove the rule with queen.unschedule_cron().");
	else if (filter->warnings < max_warnings)
	{
		filter->warnings++;
		ereport(WARNING, (errcode(error->sqlerrcode), errmsg("%s", message),
						  errdetail("Messages that cannot be tested are not selected.")));
	}
}

/* The parts are detoasted, so the tests hold nothing but memory, and their errors need no subtransaction. */
bool
meets_json(const Filter *filter, const MessageParts *parts)
{
	volatile bool result = false;

	PG_TRY();
	{
		result = meets_containment(filter->headers, parts->headers) &&
				 meets_containment(filter->containing, parts->message) && meets_predicate(filter, parts);
	}
	PG_CATCH();
	{
		const ErrorData *error;

		MemoryContextSwitchTo(filter->per_message);
		if (!is_caused_by_message(geterrcode()))
			PG_RE_THROW();
		error = CopyErrorData();
		FlushErrorState();
		report_untestable(filter, parts, error);
	}
	PG_END_TRY();
	return result;
}

Datum
detoasted(Datum value)
{
	return value == 0 ? value : PointerGetDatum(PG_DETOAST_DATUM(value));
}

/* Test a message, whose parts the functions return detoasted, and free what has been allocated. */
template <typename Headers, typename Message, typename PayloadType>
bool
match(const Filter *filter, Datum id, Headers headers, Message message, PayloadType payload_type)
{
	if (!meets_id_suffix(filter->id_suffix, id))
		return false;

	const bool needs_type = filter->type.data != nullptr || filter->is_untyped || filter->binds_type;
	MessageParts parts = {id, 0, 0};
	bool result;

	with_row_context(filter->per_message, [&] {
		if (filter->ids.table != nullptr || filter->key != nullptr || filter->headers != nullptr || needs_type)
			parts.headers = headers();
		result = meets_ids(&filter->ids, &parts) && meets_key(filter->key, parts.headers);
		if (result && needs_type)
		{
			parts.type = type_in_headers((Jsonb *) DatumGetPointer(parts.headers));
			if (parts.type.data == nullptr)
			{
				parts.message = message();
				parts.type = parts.message != 0 ? type_in_message(parts.message) : payload_type();
			}
			result = filter->is_untyped ? parts.type.data == nullptr
										: filter->type.data == nullptr || is_same_type(parts.type, filter->type);
		}
		if (result)
		{
			if (parts.message == 0 && (filter->containing != nullptr || filter->matching != nullptr))
				parts.message = message();
			if (filter->needs_plaintext &&
				jsonb_member((Jsonb *) DatumGetPointer(parts.message), codec_member) != nullptr)
			{
				if (meets_containment(filter->headers, parts.headers))
					refuse_encrypted(filter, &parts);
				result = false;
			}
			else
				result = meets_json(filter, &parts);
		}
	});
	return result;
}

} // namespace

Filter
filter_arguments(FunctionCallInfo fcinfo, const FilterArguments &at)
{
	Filter filter = {};
	auto given = [&](int argno, const char *what) {
		const bool result = argno != no_argument && (at.everything_hint != nullptr ? has_filter(fcinfo, argno, what)
																				   : has_argument(fcinfo, argno));

		filter.is_given |= result;
		return result;
	};

	if (given(at.message_ids, "message_ids"))
		filter.ids = id_set_of(PG_GETARG_ARRAYTYPE_P(at.message_ids));
	if (given(at.partition, "partition"))
		filter.partition = name_to_cstring(name_argument(fcinfo, at.partition, "partition"));
	if (given(at.key, "key"))
		filter.key = name_to_cstring(name_argument(fcinfo, at.key, "key"));
	if (given(at.containing, "containing"))
		filter.containing = PG_GETARG_JSONB_P_COPY(at.containing);
	if (given(at.headers, "headers"))
		filter.headers = PG_GETARG_JSONB_P_COPY(at.headers);
	if (given(at.matching, "matching"))
		filter.matching = PG_DETOAST_DATUM_COPY(PG_GETARG_DATUM(at.matching));
	if (at.vars != no_argument && has_argument(fcinfo, at.vars))
		filter.vars = PG_GETARG_JSONB_P_COPY(at.vars);

	check_object(filter.headers, "headers");
	check_object(filter.vars, "vars");
	if (at.everything_hint != nullptr)
	{
		check_not_empty(filter.containing, "containing", at.everything_hint);
		check_not_empty(filter.headers, "headers", at.everything_hint);
	}
	if (filter.headers != nullptr)
		take_computed_headers(&filter, at);
	if (filter.matching != nullptr)
	{
		if (filter.vars == nullptr)
			filter.vars = DatumGetJsonbP(jsonb_parse("{}"));
		filter.binds_type = declare_variable(&filter, type_header);
		filter.binds_id = declare_variable(&filter, id_variable);
		check_predicate(&filter);
	}
	else if (filter.vars != nullptr)
		raise_invalid(errmsg("vars cannot be used without matching"),
					  errhint("Pass a predicate that uses the variables, such as $.customer == $id."));
	filter.needs_plaintext =
		at.everything_hint != nullptr && jsonb_member(filter.containing, codec_member) == nullptr &&
		(filter.containing != nullptr || (filter.matching != nullptr && reads_message(filter.matching)));
	if (filter.is_given)
		filter.per_message = AllocSetContextCreate(CurrentMemoryContext, "queen filter", ALLOCSET_DEFAULT_SIZES);
	return filter;
}

bool
filter_is_whole_key(const Filter *filter)
{
	return filter->key != nullptr && filter->ids.table == nullptr && filter->containing == nullptr &&
		   filter->headers == nullptr && filter->type.data == nullptr && !filter->is_untyped &&
		   filter->id_suffix == nullptr && !filter->needs_cause && filter->error == nullptr &&
		   filter->matching == nullptr;
}

bool
filter_match_frame(const Filter *filter, const char *partition, const core::Frame *frame)
{
	if (!filter->is_given)
		return true;
	if (filter->partition != nullptr && strcmp(filter->partition, partition) != 0)
		return false;
	return match(
		filter, PointerGetDatum(&frame->message_id),
		[&] {
			return frame->has_headers ? JsonbPGetDatum(stored_jsonb(frame->headers, frame->text_headers)) : (Datum) 0;
		},
		[&] { return frame->raw ? (Datum) 0 : JsonbPGetDatum(stored_jsonb(frame->payload, frame->text)); },
		[&] { return type_in_bytes(frame->payload); });
}

bool
filter_match_row(const Filter *filter, const PartColumns *columns, const Datum *values, const bool *nulls)
{
	auto part = [&](int column) { return column == no_column || nulls[column] ? (Datum) 0 : values[column]; };

	if (!filter->is_given)
		return true;
	if (filter->partition != nullptr)
	{
		const Datum stored = part(columns->partition);
		text *name = stored == 0 ? nullptr : DatumGetTextPP(stored);
		const bool is_equal =
			name != nullptr && std::string_view(VARDATA_ANY(name), VARSIZE_ANY_EXHDR(name)) == filter->partition;

		if (PointerGetDatum(name) != stored)
			pfree(name);
		if (!is_equal)
			return false;
	}
	return match(
		filter, part(columns->id), [&] { return detoasted(part(columns->headers)); },
		[&] {
			const Datum json = part(columns->message_text);

			return json != 0 ? JsonbPGetDatum(json_datum_to_jsonb(json)) : detoasted(part(columns->message));
		},
		[&] { return type_in_payload(part(columns->payload)); });
}

bool
filter_match_slot(const Filter *filter, const PartColumns *columns, TupleTableSlot *slot)
{
	if (!filter->is_given)
		return true;
	slot_getsomeattrs(slot, 1 + std::max({columns->id, columns->partition, columns->message, columns->headers,
										  columns->payload, columns->message_text}));
	return filter_match_row(filter, columns, slot->tts_values, slot->tts_isnull);
}

} // namespace queen
