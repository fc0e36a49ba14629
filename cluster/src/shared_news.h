/*
 * shared_news.h: what all sessions of a proxy know about its nodes, in shared memory.
 *
 * Without a listener in this database there is no news: no node is silent or watched, and no queue is quiet.
 */
#ifndef QUEEN_CLUSTER_SHARED_NEWS_H
#define QUEEN_CLUSTER_SHARED_NEWS_H

#include "core/bucket.h"
#include "server/pg.h"

namespace queen::cluster
{

struct NodeNews
{
	uint32 connection; /* the connection_hash of the server that this is about */
	bool is_watched;   /* the listener is connected */
	bool is_silent;	   /* it has not answered for queen_cluster.node_timeout */
	bool is_updated;   /* it has version 1.2 or later */
	int64 least_epoch;
	char obstacle[120]; /* why it can serve no calls although it answers, or empty */
};

inline constexpr int all_channels = core::hint_channels;

/* For the hooks of shared memory. */
Size news_size(int proxies);
void news_attach(int proxies);

/* For the listener, with its database's place in queen_cluster.databases. Its news ends when it exits. */
void news_claim(int place);
void news_publish(int node, const NodeNews *news);

/* Raises. */
NodeNews news_of(int node);

/* A sentence about a silent node. Never raises. */
const char *silence_detail(const NodeNews *news);

/* Safe in a signal handler. */
bool news_is_silent(int node, uint32 connection);

/* The owner of a bucket in the map that any session has read last, or -1. Only a guess. These never raise. */
void news_note_owner(int bucket, int node);
int news_guess_owner(int bucket);

/* Queues of this channel of hints, or of all_channels, may have work on the node now. Never raises. */
void news_note_change(int node, int channel);

/*
 * Stands for a consumer group on a node, until the next change there or the next queen.wait_poll_interval. Make it
 * before asking the node. If the node has nothing, note the stamp, and no session need ask again.
 */
struct QuietStamp
{
	uint32 place;
	uint64 value; /* 0 if the node's hints do not arrive */
};

/* group is a hash of tenant, queue and consumer group. Raises. */
QuietStamp quiet_stamp(int node, int channel, uint64 group);
void quiet_note(QuietStamp stamp);
bool quiet_is_noted(QuietStamp stamp);

} // namespace queen::cluster

#endif
