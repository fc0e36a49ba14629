/*
 * headers.cpp: the headers of a message. See headers.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "log/push/headers.h"

#include "server/settings.h"

namespace queen
{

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
	Datum added;

	if (*traceparent == '\0')
		return headers;
	/* digits and hyphens: nothing to escape */
	added = DirectFunctionCall1(jsonb_in, CStringGetDatum(psprintf("{\"traceparent\": \"%s\"}", traceparent)));
	/* of two equal keys, the later one stays */
	return DatumGetJsonbP(headers == nullptr ? added
											 : DirectFunctionCall2(jsonb_concat, added, JsonbPGetDatum(headers)));
}

} // namespace queen
