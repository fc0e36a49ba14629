/*
 * headers.cpp: the headers of a message. See headers.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "message/headers.h"

#include "message/job_type.h"
#include "server/calls/json.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* The server applies the header later, without anybody's rights. */
bool
may_write_results(const JsonbValue *writes)
{
	if (writes->type != jbvBinary || !JsonContainerIsArray(writes->val.binary.data))
		return false;
	for (uint32 i = 0; i < JsonContainerSize(writes->val.binary.data); i++)
	{
		const JsonbValue *write = getIthJsonbValueFromContainer(writes->val.binary.data, i);
		JsonbValue queue;

		if (write->type != jbvBinary || !JsonContainerIsObject(write->val.binary.data) ||
			getKeyJsonValueFromContainer(write->val.binary.data, "queue", strlen("queue"), &queue) == nullptr ||
			queue.type != jbvString ||
			!role_may_call(GetUserId(), "write_results", Right::producer, {queue.val.string.val, queue.val.string.len}))
			return false;
	}
	return true;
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
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("headers must be a JSON object"),
						errhint("For example: '{\"trace\": \"abc\"}'.")));
	return headers;
}

Jsonb *
headers_traced(Jsonb *headers)
{
	const char *traceparent = setting_traceparent();
	const char *tracestate = setting_tracestate();

	if (*traceparent == '\0' || jsonb_member(headers, "traceparent") != nullptr)
		return headers;
	if (*tracestate != '\0' && jsonb_member(headers, "tracestate") == nullptr)
		headers = jsonb_with(headers, "tracestate", json_string(tracestate));
	return jsonb_with(headers, "traceparent", json_string(traceparent));
}

/*
 * The current role is the one whose rights allow the call. The session's would name only a pooler that uses SET ROLE, and
 * the owner of a SECURITY DEFINER function could send anything in its caller's name.
 */
Jsonb *
headers_with_producer(Jsonb *headers, bool record_producer)
{
	if (const JsonbValue *writes = jsonb_member(headers, results_header);
		writes != nullptr && !may_write_results(writes))
		headers = jsonb_without(headers, results_header);
	if (record_producer)
		return jsonb_with(headers, producer_header, json_string(GetUserNameFromId(GetUserId(), false)));
	/* or it would pass for a recorded one once the option is turned on */
	if (jsonb_member(headers, producer_header) != nullptr)
		return DatumGetJsonbP(
			DirectFunctionCall2(jsonb_delete, JsonbPGetDatum(headers), CStringGetTextDatum(producer_header)));
	return headers;
}

Jsonb *
headers_replace(Jsonb *before, Jsonb *given)
{
	const auto is_own = [](const char *name) { return strncmp(name, "queen_", strlen("queen_")) == 0; };
	Jsonb *headers = given;

	jsonb_each_member(given, [&](const char *name, JsonbValue *) {
		if (is_own(name))
			headers = jsonb_without(headers, name);
	});
	if (before != nullptr)
		jsonb_each_member(before, [&](const char *name, JsonbValue *value) {
			if (is_own(name))
				headers = jsonb_with(headers, name, json_of(value));
		});
	return headers_with_type(headers, type_in_headers(given));
}

} // namespace queen
