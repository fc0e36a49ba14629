/*
 * keys.h: the key of a message. It is stored in the header "queen_key", so timers and dead letters carry it, too.
 *
 * All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_KEYS_H
#define QUEEN_WORKQUEUE_ROWS_KEYS_H

#include "core/key_hash.h"
#include "message/headers.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"

namespace queen
{

inline constexpr int64 last_key_hash = INT64CONST(1) << 62;

/* The argument "key"; its data is null if it is not given. */
inline Name
key_argument(FunctionCallInfo fcinfo, int argno)
{
	return has_argument(fcinfo, argno) ? name_argument(fcinfo, argno, "key") : Name{};
}

/* Its data is null if there is no key. */
inline Name
key_of(Jsonb *headers)
{
	return jsonb_string(headers, key_header);
}

/* The value of messages.key_hash: from 1 to last_key_hash, or 0 without a key. */
inline int64
key_hash_of(Name key)
{
	uint64 bits = 0;

	if (key.data == nullptr)
		return 0;
	for (uint8 byte : core::key_hash({(const uint8 *) key.data, (Size) key.size}).bytes)
		bits = bits << 8 | byte;
	return (int64) (bits >> 2) + 1;
}

} // namespace queen

#endif
