/*
 * headers.cpp: the headers of a message. See headers.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "message/headers.h"

#include "message/job_type.h"
#include "message/printable.h"
#include "message/result_fields.h"
#include "server/calls/json.h"
#include "server/memory/containers.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* Only the headers that are ours, or only the others. */
Datum
headers_of_one_side(Jsonb *headers, bool ours)
{
	LocalArray<Datum> others = {};

	jsonb_each_member(headers, [&](const char *name, JsonbValue *) {
		if ((strncmp(name, "queen_", strlen("queen_")) == 0) != ours)
			others.append(CStringGetTextDatum(name));
	});
	return DirectFunctionCall2(
		jsonb_delete_array, JsonbPGetDatum(headers),
		PointerGetDatum(construct_array(others.items, others.count, TEXTOID, -1, false, TYPALIGN_INT)));
}

} // namespace

Jsonb *
headers_argument(FunctionCallInfo fcinfo, int argno)
{
	Jsonb *headers;

	if (PG_ARGISNULL(argno))
		return nullptr;
	headers = PG_GETARG_JSONB_P(argno);
	if (!JB_ROOT_IS_OBJECT(headers))
		raise_invalid(errmsg("headers must be a JSON object"), errhint("For example: '{\"trace\": \"abc\"}'."));
	return headers;
}

Jsonb *
headers_build(Jsonb *given, const OwnHeaders &own, Oid producer)
{
	const bool is_traced =
		own.is_traced && *setting_traceparent() != '\0' && jsonb_member(given, "traceparent") == nullptr;
	JsonbPair pairs[6];
	JsonbValue object = {jbvObject};
	const auto add = [&](const char *name, JsonbValue value) {
		pairs[object.val.object.nPairs++] = {json_string_value(name_from_cstring(name)), value};
	};

	/* in the order of jsonb: by length, then by bytes */
	object.val.object = {0, pairs};
	if (own.key.data != nullptr)
		add(key_header, json_string_value(own.key));
	if (own.type.data != nullptr)
		add(type_header, json_string_value(own.type));
	if (is_traced && *setting_tracestate() != '\0' && jsonb_member(given, "tracestate") == nullptr)
		add("tracestate", json_string_value(name_from_cstring(setting_tracestate())));
	if (is_traced)
		add("traceparent", json_string_value(name_from_cstring(setting_traceparent())));
	if (OidIsValid(producer))
		add(producer_header, json_string_value(name_from_cstring(GetUserNameFromId(producer, false))));
	/* or it would pass for a recorded one */
	else if (jsonb_member(given, producer_header) != nullptr)
		given = jsonb_without(given, producer_header);
	if (own.max_attempts != 0)
		add(max_attempts_header, {jbvNumeric, {.numeric = int64_to_numeric(own.max_attempts)}});
	if (object.val.object.nPairs == 0)
		return given;

	const Datum added = JsonbPGetDatum(JsonbValueToJsonb(&object));

	return DatumGetJsonbP(given == nullptr ? added : DirectFunctionCall2(jsonb_concat, JsonbPGetDatum(given), added));
}

Jsonb *
headers_traced(Jsonb *headers)
{
	return *setting_traceparent() != '\0' ? headers_build(headers, {.is_traced = true}, InvalidOid) : headers;
}

/*
 * The current role is the one whose rights allow the call. The session's would name only a pooler that uses SET ROLE, and
 * the owner of a SECURITY DEFINER function could send anything in its caller's name.
 */
Jsonb *
headers_with_producer(Jsonb *headers, bool record_producer)
{
	if (const JsonbValue *writes = jsonb_member(headers, results_header);
		writes != nullptr && !results_header_is_allowed(writes, GetUserId()))
		headers = jsonb_without(headers, results_header);
	return headers_build(headers, {}, record_producer ? GetUserId() : InvalidOid);
}

Jsonb *
headers_replace(Jsonb *before, Jsonb *given)
{
	message_check_printable({}, stored_value(given));

	Datum headers = headers_of_one_side(given, false);

	if (before != nullptr)
		headers = DirectFunctionCall2(jsonb_concat, headers, headers_of_one_side(before, true));
	return headers_with_type(DatumGetJsonbP(headers), type_in_headers(given));
}

} // namespace queen
