/*
 * erase_lock.h: the lock that queen.erase holds exclusively through all its steps, and that redrives share.
 */
#ifndef QUEEN_MESSAGE_ERASE_LOCK_H
#define QUEEN_MESSAGE_ERASE_LOCK_H

#include "server/calls/errors.h"
#include "server/transactions/locks.h"

namespace queen
{

inline LOCKTAG
erase_lock_tag(const pg_uuid_t *tenant, Name queue)
{
	const uint64 seed = hash_bytes_extended(tenant->data, UUID_LEN, 0);

	return lock_tag(LockClass::erase, hash_bytes_extended((const unsigned char *) queue.data, queue.size, seed));
}

} // namespace queen

#endif
