/*
 * uuids.h: uuids between the core and PostgreSQL. Raises only for memory; no locks.
 */
#ifndef QUEEN_SERVER_CALLS_UUIDS_H
#define QUEEN_SERVER_CALLS_UUIDS_H

#include "core/types.h"
#include "server/pg.h"

namespace queen
{

/* A uuid datum, palloc'ed. */
Datum uuid_to_datum(const core::Uuid &uuid);

core::Uuid uuid_from_datum(Datum datum);

/* For a column in which null stands for the nil UUID. */
inline core::Uuid
uuid_or_nil(const Datum *values, const bool *nulls, int column)
{
	return nulls[column] ? core::Uuid{} : uuid_from_datum(values[column]);
}

inline void
uuid_store_unless_nil(const core::Uuid &uuid, Datum *values, bool *nulls, int column)
{
	nulls[column] = uuid == core::Uuid{};
	values[column] = nulls[column] ? 0 : uuid_to_datum(uuid);
}

/* As uuid_out prints it, palloc'ed. */
const char *uuid_text(const pg_uuid_t *uuid);
const char *uuid_text(const core::Uuid &uuid);

/* A few strong random bytes. Raises if the generator fails. Not for the postmaster, whose children would repeat them. */
void random_bytes(void *to, Size size);

} // namespace queen

#endif
