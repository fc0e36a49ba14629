/*
 * redriven.cpp: the header queen_redriven, and queen.idempotency_key. See redriven.h.
 *
 * Raises only for memory. No locks. Runs in backends.
 */
#include "message/redriven.h"

#include "server/calls/json.h"
#include "server/calls/uuids.h"

namespace queen
{

namespace
{

/* Is it in the form that uuid_out prints? uuid_in would raise. */
bool
is_uuid(const char *value)
{
	for (const char *form = "xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx"; *form != '\0'; form++, value++)
		if (*form == '-' ? *value != '-' : isxdigit((unsigned char) *value) == 0)
			return false;
	return *value == '\0';
}

core::Uuid
id_member(Jsonb *origin, const char *key, const core::Uuid &otherwise)
{
	const char *id = jsonb_cstring(origin, key);

	return id != nullptr && is_uuid(id) ? uuid_from_datum(DirectFunctionCall1(uuid_in, CStringGetDatum(id)))
										: otherwise;
}

} // namespace

EarlierIds
earlier_ids(const core::Uuid &id, Datum headers)
{
	JsonbValue *header = headers == 0 ? nullptr : jsonb_member(DatumGetJsonbP(headers), redriven_header);
	Jsonb *origin = header == nullptr ? nullptr : JsonbValueToJsonb(header);
	const bool is_own = id_member(origin, redriven_own_id, {}) == id;

	return {id_member(origin, redriven_previous_id, id), is_own ? id_member(origin, redriven_first_id, id) : id};
}

/* queen.idempotency_key(message_id uuid, headers jsonb) returns uuid */
SQL_FUNCTION(queen_idempotency_key)
{
	if (PG_ARGISNULL(0))
		PG_RETURN_NULL();
	return uuid_to_datum(
		earlier_ids(uuid_from_datum(PG_GETARG_DATUM(0)), PG_ARGISNULL(1) ? (Datum) 0 : PG_GETARG_DATUM(1)).first);
}

} // namespace queen
