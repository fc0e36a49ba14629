/*
 * result_fields.h: what a write of a result and a job's header queen_results share. All functions raise. No locks.
 */
#ifndef QUEEN_MESSAGE_RESULT_FIELDS_H
#define QUEEN_MESSAGE_RESULT_FIELDS_H

#include "server/pg.h"

namespace queen
{

/* Why the server could not apply this header when its job ends, or null. */
const char *results_header_flaw(const JsonbValue *writes);

/*
 * May the role write all of its results? The server applies the header later, without anybody's rights. The name proven,
 * if there is one, was checked earlier; the role may be invalid then.
 */
bool results_header_is_allowed(const JsonbValue *writes, Oid role, const char *proven = nullptr);

/* When a result with this ttl, which is not null, expires; DT_NOEND if that is over 100 years away. 22023. */
TimestampTz result_expiry(JsonbValue *ttl, TimestampTz now);

} // namespace queen

#endif
