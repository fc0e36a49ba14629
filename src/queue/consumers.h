/*
 * consumers.h: which sessions consume from which queues and groups. In shared memory, so it needs preload.
 *
 * A session writes only its own entries, and they go when it ends. Nothing is noted when a delivery ends: what a
 * consumer holds after its commit is read from the leases. src/monitor/README.md has the reasons. All functions raise
 * for memory only. group_id is 0 in a work queue, and for a group that does not exist.
 */
#ifndef QUEEN_QUEUE_CONSUMERS_H
#define QUEEN_QUEUE_CONSUMERS_H

#include "server/calls/errors.h"
#include "server/function_ref.h"
#include "server/memory/containers.h"
#include "server/memory/shared_memory.h"
#include "server/transactions/xact.h"

namespace queen
{

extern const TransactionParticipant consumers_participant;

extern const SharedPart consumers_shared_part;

/* This session asks for messages, and has taken so many. Call it for paused queues, too; repeating it does no harm. */
void consumer_note(int64 queue_id, int64 group_id, int64 taken = 0);

/* The same for a queue that does not exist. A session keeps the last such name. */
void consumer_note_missing(Name queue);

/* From now on, this session asks for the worker with this key of the roster. */
void consumer_note_worker(uint64 worker);

/* This session has taken the lease of a log queue whose token has this nonce. */
void consumer_note_lease(uint64 nonce);

/* Until the end, or an error, the session waits for all that it notes. */
void consumer_wait_begin();
void consumer_wait_end();

/* A consumer that has not asked for this long, and neither waits nor works, no longer counts. */
inline constexpr int64 consumer_patience = 5 * USECS_PER_MINUTE;

/* A session at a queue or group. A time of 0 means never. */
struct ConsumerEntry
{
	int64 queue_id; /* 0: the queue does not exist */
	int64 group_id;
	TimestampTz first_call;
	TimestampTz
		last_call; /* or the end of its last wait; empty calls after a take in the same transaction do not count */
	TimestampTz last_take;
	TimestampTz waiting_since;
	int64 taken;
	int64 uncommitted; /* taken in its open transaction */
	TimestampTz session_start;
	uint64 worker; /* 0: the session is not known to belong to one */
	int32 pid;
	Oid role; /* at the last call, like the name, because a pooler passes the session from client to client */
	char application_name[NAMEDATALEN];

	/* The sessions of one worker count as one consumer. */
	uint64
	identity() const
	{
		return worker != 0 ? worker : (uint64) pid;
	}

	/* Is it there to take messages? If `busy`, messages are leased, and it may be working on its last take. */
	bool
	attends(TimestampTz now, bool busy) const
	{
		return waiting_since != 0 || uncommitted > 0 || last_call > now - consumer_patience ||
			   (busy && last_take == last_call);
	}
};

struct MissingQueue
{
	ConsumerEntry consumer;
	pg_uuid_t tenant;
	char name[max_name_bytes + 1];
};

struct Consumers
{
	bool known;		  /* there is shared memory, and this is no standby */
	int incomplete;	  /* sessions that have recently had no room for an entry */
	bool lack_memory; /* the system has refused the memory for more */
	LocalArray<ConsumerEntry> entries;
	LocalArray<MissingQueue> missing;
};

/* A palloc'ed copy of this database's consumers, or with a queue_id of that queue's. */
Consumers consumers_read(int64 queue_id = 0);
inline constexpr int64 consumers_of_no_queue = -1;

/* Is it certain that nobody consumes from the work queue? */
bool consumers_absent(int64 queue_id);

/* The key under which a lease is remembered. */
inline uint64
consumer_lease_key(uint64 nonce)
{
	return nonce >> 20;
}

/* Call visit for the last leases of each session of any database, including sessions that have ended. */
void consumers_each_lease(FunctionRef<void(uint64 key, int32 pid)> visit);

} // namespace queen

#endif
