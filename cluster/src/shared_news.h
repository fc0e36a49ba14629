/*
 * shared_news.h: what all sessions of a proxy know about its nodes, in shared memory.
 *
 * Without a listener in this database there is no news: no node is silent or watched, and no queue is quiet.
 */
#ifndef QUEEN_CLUSTER_SHARED_NEWS_H
#define QUEEN_CLUSTER_SHARED_NEWS_H

#include "consumer/node_watch.h"
#include "core/bucket.h"
#include "hosts.h"

namespace queen::cluster
{

struct NodeNews
{
	uint32 connection; /* the string_hash of the server that this is about */
	bool is_watched;   /* the listener is connected */
	bool is_silent;	   /* it has not answered for queen_cluster.node_timeout */
	bool is_refused;   /* it answers, but keeps refusing the listener */
	uint32 mark;	   /* changes with its buckets and the era of its board; 0 if that is not read */
	int64 least_epoch;
	int64 connected_at; /* when the listener last began to listen, by the monotonic clock */
	int64 hung_until;	/* when it last replaced a connection that hung */
	Route route;
	char obstacle[120]; /* why it can serve no calls although it answers, or empty */
};

inline constexpr int all_channels = core::hint_channels;

/* For the hooks of shared memory. */
Size news_size(int proxies);
void news_attach(int proxies);

/* For the listener, with its database's place in queen_cluster.databases. Its news ends when it exits. */
void news_claim(int place);
void news_publish(int node, const NodeNews *news);
void news_publish_failure(int node, const char *reason);
void news_publish_board(int node, const BoardDigest *digest);
void news_note_hint(int node, int channel);

/* Raises. */
NodeNews news_of(int node);

/* Why a node is silent, or refuses the listener. Raises for memory. */
const char *silence_detail(int node, const NodeNews *news);

/* Copy a node's digest. Returns a number that changes with its state, its mark, and these channels. Never raises. */
uint64 news_read_board(int node, std::span<const int> channels, BoardDigest *digest);

/* Changes with the state or the mark of any node, and when nodes come or go. Never raises. */
uint32 news_nodes_version();

/* Does the listener read the marks of all nodes? Never raises. */
bool news_has_all_marks();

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
