/*
 * criteria.cpp: which messages queen.erase selects. See criteria.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "erase/criteria.h"

#include "log/segments/messages.h"
#include "message/redriven.h"
#include "server/call_site.h"
#include "server/errors.h"
#include "server/json.h"
#include "server/uuids.h"
#include "workqueue/keys.h"

namespace queen
{

namespace
{

enum Argument : int
{
	arg_message_ids = 1,
	arg_partition,
	arg_key,
	arg_containing,
	arg_headers,
	arg_matching,
	arg_vars,
};

/* The parts of a message; 0 for those that it lacks. */
struct MessageParts
{
	Datum id;
	Datum partition;
	Datum message;
	Datum headers;
};

IdSet
ids_argument(FunctionCallInfo fcinfo)
{
	IdSet set = {};
	Datum *ids;
	bool *nulls;
	int count;

	if (PG_ARGISNULL(arg_message_ids))
		return set;
	set.create("queen erase ids");
	deconstruct_array(PG_GETARG_ARRAYTYPE_P(arg_message_ids), UUIDOID, UUID_LEN, false, TYPALIGN_CHAR, &ids, &nulls,
					  &count);
	for (int i = 0; i < count; i++)
	{
		if (nulls[i])
			raise_null_argument("an element of message_ids");
		(void) set.enter(uuid_from_datum(ids[i]));
	}
	return set;
}

const char *
optional_name(FunctionCallInfo fcinfo, int argno, const char *what)
{
	return PG_ARGISNULL(argno) ? nullptr : name_to_cstring(name_argument(fcinfo, argno, what));
}

Jsonb *
optional_jsonb(FunctionCallInfo fcinfo, int argno)
{
	return PG_ARGISNULL(argno) ? nullptr : PG_GETARG_JSONB_P_COPY(argno);
}

void
check_object(Jsonb *value, const char *what)
{
	if (value != nullptr && !JB_ROOT_IS_OBJECT(value))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must be a JSON object, not %s", what, JsonbToCString(nullptr, &value->root, 0)),
						errhint("Pass an object such as {\"customer\": 42}.")));
}

/* Every object contains the empty one, so that would erase everything. */
void
check_not_empty(Jsonb *value, const char *what)
{
	if (value != nullptr && JB_ROOT_COUNT(value) == 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("%s must not be %s", what, JsonbToCString(nullptr, &value->root, 0)),
						errhint("To delete all messages, use queen.purge_queue().")));
}

/* The result of the path for a message, or null if there is not exactly one. */
const JsonbValue *
evaluate(const Criteria *criteria, Datum message)
{
	Jsonb *results =
		DatumGetJsonbP(DirectFunctionCall4(jsonb_path_query_array, message, PointerGetDatum(criteria->matching),
										   JsonbPGetDatum(criteria->vars), BoolGetDatum(true)));

	return JB_ROOT_COUNT(results) == 1 ? getIthJsonbValueFromContainer(&results->root, 0) : nullptr;
}

/* A predicate is true, false or unknown for any message. Another path would silently select nothing. */
void
check_predicate(const Criteria *criteria)
{
	const JsonbValue *result = evaluate(criteria, jsonb_parse("{}"));

	if (result == nullptr || (result->type != jbvBool && result->type != jbvNull))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("matching must be a predicate, not %s",
							   DatumGetCString(DirectFunctionCall1(jsonpath_out, PointerGetDatum(criteria->matching)))),
						errhint("Write a comparison such as $.customer == 42, or wrap the path in exists().")));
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
meets_name(const char *wanted, Datum name)
{
	return wanted == nullptr || (name != 0 && strcmp(TextDatumGetCString(name), wanted) == 0);
}

bool
meets_containment(Jsonb *wanted, Datum value)
{
	return wanted == nullptr ||
		   (value != 0 && DatumGetBool(DirectFunctionCall2(jsonb_contains, value, JsonbPGetDatum(wanted))));
}

bool
meets_predicate(const Criteria *criteria, Datum message)
{
	const JsonbValue *result;

	if (criteria->matching == nullptr)
		return true;
	result = message == 0 ? nullptr : evaluate(criteria, message);
	return result != nullptr && result->type == jbvBool && result->val.boolean;
}

/* Errors that come from one message's content: nested too deeply, or a time that the path cannot compare. */
bool
is_caused_by_message(int code)
{
	return ERRCODE_TO_CATEGORY(code) == ERRCODE_PROGRAM_LIMIT_EXCEEDED ||
		   ERRCODE_TO_CATEGORY(code) == ERRCODE_DATA_EXCEPTION || code == ERRCODE_FEATURE_NOT_SUPPORTED;
}

/*
 * Test the JSON of a message, and leave it as a leftover if it cannot be tested. The parts are detoasted, so the tests
 * hold nothing but memory, and their errors need no subtransaction.
 */
bool
meets_json(const Criteria *criteria, const MessageParts *parts)
{
	volatile bool result = false;

	PG_TRY();
	{
		result = meets_containment(criteria->key, parts->headers) &&
				 meets_containment(criteria->headers, parts->headers) &&
				 meets_containment(criteria->containing, parts->message) && meets_predicate(criteria, parts->message);
	}
	PG_CATCH();
	{
		const ErrorData *error;

		MemoryContextSwitchTo(criteria->per_message);
		if (!is_caused_by_message(geterrcode()))
			PG_RE_THROW();
		error = CopyErrorData();
		FlushErrorState();
		leftover_note(criteria->leftovers, error->sqlerrcode,
					  psprintf("could not test %s: %s",
							   parts->id == 0 ? "the message of a cron rule"
											  : psprintf("message %s", uuid_text(uuid_from_datum(parts->id))),
							   error->message),
					  "If it must go too, erase it by message_ids, or remove the rule with queen.unschedule_cron().");
	}
	PG_END_TRY();
	return result;
}

Datum
detoasted(Datum value)
{
	return value == 0 ? value : PointerGetDatum(PG_DETOAST_DATUM(value));
}

/* Test the parts that read() returns, and free what both have allocated. */
template <typename Read>
bool
match(const Criteria *criteria, Read read)
{
	MemoryContext caller = MemoryContextSwitchTo(criteria->per_message);
	MessageParts parts = read();
	bool result = meets_name(criteria->partition, parts.partition) && meets_ids(&criteria->ids, &parts);

	if (result)
	{
		if (criteria->key != nullptr || criteria->headers != nullptr)
			parts.headers = detoasted(parts.headers);
		if (criteria->containing != nullptr || criteria->matching != nullptr)
			parts.message = detoasted(parts.message);
		result = meets_json(criteria, &parts);
	}
	MemoryContextSwitchTo(caller);
	MemoryContextReset(criteria->per_message);
	return result;
}

} // namespace

Criteria
criteria_arguments(FunctionCallInfo fcinfo)
{
	constexpr const char *names[] = {"message_ids", "partition", "key", "containing", "headers", "matching"};
	Criteria criteria = {};
	bool any = false;

	for (int argno = arg_message_ids; argno <= arg_matching; argno++)
		any |= has_filter(fcinfo, argno, names[argno - arg_message_ids]);
	if (!any)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("queen.erase() requires a criterion"),
						errhint("Pass message_ids, partition, key, containing, headers or matching.")));
	criteria.ids = ids_argument(fcinfo);
	criteria.partition = optional_name(fcinfo, arg_partition, "partition");
	criteria.key = headers_with_key_argument(nullptr, fcinfo, arg_key);
	criteria.containing = optional_jsonb(fcinfo, arg_containing);
	criteria.headers = optional_jsonb(fcinfo, arg_headers);
	criteria.vars = optional_jsonb(fcinfo, arg_vars);
	check_object(criteria.headers, "headers");
	check_object(criteria.vars, "vars");
	check_not_empty(criteria.containing, "containing");
	check_not_empty(criteria.headers, "headers");
	if (!PG_ARGISNULL(arg_matching))
	{
		criteria.matching = PG_DETOAST_DATUM_COPY(PG_GETARG_DATUM(arg_matching));
		if (criteria.vars == nullptr)
			criteria.vars = DatumGetJsonbP(jsonb_parse("{}"));
		check_predicate(&criteria);
	}
	else if (criteria.vars != nullptr)
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("vars cannot be used without matching"),
						errhint("Pass a predicate that uses the variables, such as $.customer == $id.")));
	criteria.leftovers = leftovers_create();
	criteria.per_message = AllocSetContextCreate(CurrentMemoryContext, "queen erase message", ALLOCSET_DEFAULT_SIZES);
	return criteria;
}

bool
criteria_match_frame(const Criteria *criteria, const char *partition, const core::Frame *frame)
{
	return match(criteria, [&] {
		FrameDatums datums;

		frame_datums(frame, &datums);
		return MessageParts{datums.message_id, CStringGetTextDatum(partition), datums.message, datums.headers};
	});
}

bool
criteria_match_row(const Criteria *criteria, const PartColumns *columns, const Datum *values, const bool *nulls)
{
	auto part = [&](int column) { return column == no_column || nulls[column] ? (Datum) 0 : values[column]; };

	return match(criteria, [&] {
		return MessageParts{part(columns->id), part(columns->partition), part(columns->message),
							part(columns->headers)};
	});
}

} // namespace queen
