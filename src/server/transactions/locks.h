/*
 * locks.h: the extension's heavyweight locks, which pg_locks shows as advisory locks.
 *
 * Waits raise when they are cancelled or end in a deadlock. Locks last to the end of the transaction unless released.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_LOCKS_H
#define QUEEN_SERVER_TRANSACTIONS_LOCKS_H

#include "server/transactions/timed_wait.h"

namespace queen
{

/* pg_locks.objsubid. The SQL functions for advisory locks use 1 and 2, and Citus other small numbers. */
enum class LockClass : uint16
{
	append = 0x5153,	   /* a partition, while offsets are assigned */
	seek = 0x5154,		   /* a partition, while cursors move back */
	launch = 0x5157,	   /* starting workers in a database */
	fire = 0x5158,		   /* the id of a transaction that fires timers */
	work_log = 0x5159,	   /* a work queue, against drop and purge */
	recount = 0x515A,	   /* the counts of a work queue, while they are repaired */
	create_group = 0x515B, /* a hash of the name of a new consumer group */
	limits = 0x515E,	   /* a hash of a queue or group, while its leases are counted */
	load = 0x5160,		   /* the database, while a dump is restored */
	erase = 0x5165,		   /* a hash of a queue's name, to keep redrives out of an erasure */
	names = 0x516A,		   /* the database, while SQL changes the rows of partitions */
	keys = 0x516B,		   /* the dedup_keys of a partition, while they are looked up and written */
	job_key = 0x516C,	   /* a hash of a job's dedup_key, while its job and its row are being locked */
	handlers = 0x516E,	   /* a hash of a queue's name, while its handlers are changed */
	replay = 0x5172,	   /* a log queue, to keep seeks and redrives apart */
	test = 0x5173,		   /* a hash of a log's name, while a test has uncommitted messages or groups there */
};

inline LOCKTAG
lock_tag(LockClass lock_class, uint64 id, Oid database = MyDatabaseId)
{
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, database, (uint32) (id >> 32), (uint32) id, (uint16) lock_class);
	return tag;
}

inline void
lock_wait(const LOCKTAG &tag, LOCKMODE mode)
{
	Assert(INTERRUPTS_CAN_BE_PROCESSED()); /* so no LWLock is held, and no COMMIT or ABORT callback runs */
	(void) LockAcquire(&tag, mode, false, false);
}

inline bool
lock_try(const LOCKTAG &tag, LOCKMODE mode)
{
	return LockAcquire(&tag, mode, false, true) != LOCKACQUIRE_NOT_AVAIL;
}

/* Returns false after queen.flush_timeout; the caller must raise then. */
inline bool
lock_in_time(const LOCKTAG &tag, LOCKMODE mode)
{
	return lock_try(tag, mode) || within_flush_timeout([&] { lock_wait(tag, mode); });
}

inline void
lock_release(const LOCKTAG &tag, LOCKMODE mode)
{
	(void) LockRelease(&tag, mode, false);
}

} // namespace queen

#endif
