/*
 * updated_at.h: telling the messages from before the update to version 2.0 by their ids.
 *
 * Raises. Locks: the sequence queen.updated_at, briefly. Runs in backends.
 */
#ifndef QUEEN_MESSAGE_UPDATED_AT_H
#define QUEEN_MESSAGE_UPDATED_AT_H

#include "core/uuid7.h"
#include "server/tables/sequences.h"

namespace queen
{

/*
 * The time of the update, to compare with core::uuid7_millis. An id has the time of its creation, even if the message
 * is delayed. Do not keep the value beyond a call: a restore sets it without an invalidation.
 */
inline uint64
updated_at_millis()
{
	const Oid sequence = get_relname_relid("updated_at", get_namespace_oid("queen", false));

	/* the tables of 1.4 lack it, so the update is yet to come */
	return OidIsValid(sequence) ? (uint64) sequence_last(sequence) : PG_UINT64_MAX;
}

} // namespace queen

#endif
