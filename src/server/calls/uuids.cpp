/*
 * uuids.cpp: uuids between the core and PostgreSQL. See uuids.h.
 */
#include "server/calls/uuids.h"

namespace queen
{

Datum
uuid_to_datum(const core::Uuid &uuid)
{
	pg_uuid_t *copy = (pg_uuid_t *) palloc(sizeof(pg_uuid_t));

	memcpy(copy->data, uuid.bytes, UUID_LEN);
	return UUIDPGetDatum(copy);
}

core::Uuid
uuid_from_datum(Datum datum)
{
	core::Uuid uuid;

	memcpy(uuid.bytes, DatumGetUUIDP(datum)->data, UUID_LEN);
	return uuid;
}

const char *
uuid_text(const pg_uuid_t *uuid)
{
	return DatumGetCString(DirectFunctionCall1(uuid_out, UUIDPGetDatum(uuid)));
}

const char *
uuid_text(const core::Uuid &uuid)
{
	return DatumGetCString(DirectFunctionCall1(uuid_out, uuid_to_datum(uuid)));
}

void
random_bytes(void *to, Size size)
{
	/* the generator's cost is mostly per call, not per byte */
	static char pool[8192];
	static constinit Size left = 0;

	if (left < size)
	{
		if (!pg_strong_random(pool, sizeof(pool)))
			ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not generate random bytes")));
		left = sizeof(pool);
	}
	left -= size;
	memcpy(to, pool + left, size);
}

} // namespace queen
