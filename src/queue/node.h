/*
 * node.h: this database as a node of a cluster. cluster/README.md has the protocol.
 *
 * In a database that is no node, each of these calls tests a flag.
 */
#ifndef QUEEN_QUEUE_NODE_H
#define QUEEN_QUEUE_NODE_H

#include "server/calls/errors.h"
#include "server/pg.h"
#include "server/transactions/xact.h"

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

/* Raise QN005 if the cluster has gone on without this copy of the node. */
void node_check_current();

/* Has queen_cluster.routed been called for this queue in this transaction? */
bool node_is_routed(Name queue);

/* A queue, or its group, is missing. Raise QN006 if the call is routed: a proxy must create it on all nodes. */
void node_check_may_create(Name queue, const Name *group = nullptr);

/* Raise QN005 if a job is routed while the dedup keys of its queue are being handed over. */
void node_check_job(Name queue);

/* This transaction adds work to a queue: tell the proxies when it commits. Calls node_check_current. */
void node_note_work(const pg_uuid_t *tenant, Name queue);

/*
 * A hint is sent only if a proxy has asked for it, so a queue with a backlog causes none. Returns whether one has asked
 * for the next hint of a queue, or of each in an array. With asks, this session does so; it must then look for work.
 */
bool node_hint_is_wanted(Datum queues, bool is_array, bool asks);

/* Sends those hints. */
extern const TransactionParticipant node_participant;

} // namespace queen

#endif
