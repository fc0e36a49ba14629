/*
 * node.h: this database as a node of a cluster. cluster/README.md has the protocol.
 *
 * In a database that is no node, each of these calls tests a flag.
 */
#ifndef QUEEN_QUEUE_NODE_H
#define QUEEN_QUEUE_NODE_H

#include "server/errors.h"
#include "server/pg.h"
#include "server/xact.h"

namespace queen
{

enum class BucketState : uint8
{
	foreign,  /* belongs to another node */
	open,	  /* belongs to this one */
	draining, /* is about to move: accepts pushes, gives no leases */
	frozen,	  /* is being handed over */
};

/* Called once by _PG_init. */
void node_init();

/* Is this database a node? If so, no bucket leaves it before this transaction ends. */
bool is_node();

/* The state of a partition's bucket; open if this is no node. */
BucketState node_bucket_state(Name queue, Name partition);

/* Raise QN005 unless the partition's bucket accepts messages. */
void node_check_bucket(Name queue, Name partition);

/* This transaction adds work to a queue: tell the proxies when it commits. */
void node_note_work(const pg_uuid_t *tenant, Name queue);

/* Sends those hints. */
extern const TransactionParticipant node_participant;

} // namespace queen

#endif
