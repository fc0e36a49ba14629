/*
 * shared_news.cpp: see shared_news.h.
 *
 * Raises where that says so. Locks: a spinlock for each node. Runs in backends and workers.
 */
#include "shared_news.h"

#include "hints.h"
#include "node_list.h"
#include "server/clock.h"
#include "settings.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

struct SharedNode
{
	slock_t mutex;
	NodeNews news;
	char failure[1024]; /* of the listener's connection, or empty */
	BoardDigest digest; /* read without the lock: a torn copy only looks like news */
	pg_atomic_uint32 version;
	pg_atomic_uint64 hints;
	pg_atomic_uint32 silent_connection; /* repeats the news for signal handlers, which cannot lock */
	pg_atomic_uint32 changes[all_channels + 1];
};

/* Groups that share a place evict each other, which only costs calls. */
constexpr uint32 stamp_places = 32768;

struct SharedProxy
{
	pg_atomic_uint32 database;
	pg_atomic_uint32 version;
	SharedNode nodes[max_nodes];
	pg_atomic_uint32 owners[core::bucket_count];
	pg_atomic_uint64 stamps[stamp_places];
};

constinit std::span<SharedProxy> proxies = {};

SharedProxy *
own_proxy()
{
	for (SharedProxy &proxy : proxies)
		if (pg_atomic_read_u32(&proxy.database) == MyDatabaseId)
			return &proxy;
	return nullptr;
}

void
init_proxy(SharedProxy *proxy)
{
	pg_atomic_init_u32(&proxy->database, InvalidOid);
	pg_atomic_init_u32(&proxy->version, 0);
	for (SharedNode &node : proxy->nodes)
	{
		SpinLockInit(&node.mutex);
		node.news = {};
		node.failure[0] = '\0';
		pg_atomic_init_u32(&node.version, 0);
		pg_atomic_init_u64(&node.hints, 0);
		pg_atomic_init_u32(&node.silent_connection, 0);
		for (pg_atomic_uint32 &count : node.changes)
			pg_atomic_init_u32(&count, 0);
	}
	for (pg_atomic_uint32 &owner : proxy->owners)
		pg_atomic_init_u32(&owner, (uint32) -1);
	for (pg_atomic_uint64 &stamp : proxy->stamps)
		pg_atomic_init_u64(&stamp, 0);
}

} // namespace

extern "C"
{
static void
queen_cluster_withdraw_news(int code, Datum place)
{
	const NodeNews none = {};

	for (int node = 0; node < max_nodes; node++)
	{
		news_publish(node, &none);
		news_publish_failure(node, "");
	}
	pg_atomic_write_u32(&proxies[DatumGetUInt32(place)].database, InvalidOid);
}
}

Size
news_size(int count)
{
	return mul_size(sizeof(SharedProxy), (Size) count);
}

void
news_attach(int count)
{
	bool found = true;

	if (count > 0)
		proxies = {(SharedProxy *) ShmemInitStruct("queen_cluster news", news_size(count), &found), (size_t) count};
	if (!found)
		for (SharedProxy &proxy : proxies)
			init_proxy(&proxy);
}

void
news_claim(int place)
{
	before_shmem_exit(queen_cluster_withdraw_news, Int32GetDatum(place));
	pg_atomic_write_u32(&proxies[(size_t) place].database, MyDatabaseId);
}

void
news_publish(int node, const NodeNews *news)
{
	SharedProxy *proxy = own_proxy();

	if (proxy == nullptr)
		return;

	SharedNode *shared = &proxy->nodes[node];
	const NodeNews *old = &shared->news; /* only the listener writes it */
	const bool is_change = old->connection != news->connection || old->is_silent != news->is_silent ||
						   old->mark != news->mark || old->connected_at != news->connected_at;

	SpinLockAcquire(&shared->mutex);
	shared->news = *news;
	SpinLockRelease(&shared->mutex);
	pg_atomic_write_u32(&shared->silent_connection, news->is_silent ? news->connection : 0);
	if (!is_change)
		return;
	(void) pg_atomic_fetch_add_u32(&shared->version, 1);
	(void) pg_atomic_fetch_add_u32(&proxy->version, 1);
	hints_wake_all();
}

void
news_publish_failure(int node, const char *reason)
{
	SharedNode *shared = &own_proxy()->nodes[node];
	const int size = pg_mbcliplen(reason, (int) strlen(reason), sizeof(shared->failure) - 1);

	SpinLockAcquire(&shared->mutex);
	strlcpy(shared->failure, reason, (size_t) size + 1);
	SpinLockRelease(&shared->mutex);
}

void
news_publish_board(int node, const BoardDigest *digest)
{
	own_proxy()->nodes[node].digest = *digest;
	hints_wake_all();
}

void
news_note_hint(int node, int channel)
{
	(void) pg_atomic_fetch_add_u64(&own_proxy()->nodes[node].hints, 1);
	news_note_change(node, channel);
}

NodeNews
news_of(int node)
{
	SharedProxy *proxy = own_proxy();
	NodeNews news = {};

	Assert(node >= 0 && node < max_nodes);
	if (proxy == nullptr)
		return news;
	SpinLockAcquire(&proxy->nodes[node].mutex);
	news = proxy->nodes[node].news;
	SpinLockRelease(&proxy->nodes[node].mutex);
	return news.connection == node_list()->connections[node] ? news : NodeNews{.least_epoch = news.least_epoch};
}

const char *
silence_detail(int node, const NodeNews *news)
{
	char failure[sizeof(SharedNode::failure)] = "";

	if (news->obstacle[0] != '\0')
		return news->obstacle;
	if (SharedProxy *proxy = own_proxy())
	{
		SpinLockAcquire(&proxy->nodes[node].mutex);
		strlcpy(failure, proxy->nodes[node].failure, sizeof(failure));
		SpinLockRelease(&proxy->nodes[node].mutex);
	}
	return failure[0] != '\0' ? pstrdup(failure) : "It has not answered within queen_cluster.node_timeout.";
}

uint64
news_read_board(int node, std::span<const int> channels, BoardDigest *digest)
{
	SharedProxy *proxy = own_proxy();

	if (proxy == nullptr)
	{
		*digest = {};
		return 0;
	}

	SharedNode *shared = &proxy->nodes[node];
	uint64 changes = (uint64) pg_atomic_read_u32(&shared->version) + pg_atomic_read_u32(&shared->changes[all_channels]);

	for (const int channel : channels)
		changes += pg_atomic_read_u32(&shared->changes[channel]);
	*digest = shared->digest;
	return changes;
}

uint32
news_nodes_version()
{
	SharedProxy *proxy = own_proxy();

	return proxy != nullptr ? pg_atomic_read_u32(&proxy->version) : 0;
}

bool
news_has_all_marks()
{
	SharedProxy *proxy = own_proxy();
	bool has_all = proxy != nullptr;

	for (int node = 0; has_all && node < max_nodes; node++)
	{
		SpinLockAcquire(&proxy->nodes[node].mutex);
		has_all = proxy->nodes[node].news.connection == 0 || proxy->nodes[node].news.mark != 0;
		SpinLockRelease(&proxy->nodes[node].mutex);
	}
	return has_all;
}

bool
news_is_silent(int node, uint32 connection)
{
	SharedProxy *proxy = own_proxy();

	return proxy != nullptr && connection != 0 &&
		   pg_atomic_read_u32(&proxy->nodes[node].silent_connection) == connection;
}

void
news_note_owner(int bucket, int node)
{
	Assert(bucket >= 0 && bucket < core::bucket_count);
	if (SharedProxy *proxy = own_proxy())
		pg_atomic_write_u32(&proxy->owners[bucket], (uint32) node);
}

int
news_guess_owner(int bucket)
{
	SharedProxy *proxy = own_proxy();

	Assert(bucket >= 0 && bucket < core::bucket_count);
	return proxy != nullptr ? (int) pg_atomic_read_u32(&proxy->owners[bucket]) : -1;
}

void
news_note_change(int node, int channel)
{
	Assert(channel >= 0 && channel <= all_channels);
	if (SharedProxy *proxy = own_proxy())
		(void) pg_atomic_fetch_add_u32(&proxy->nodes[node].changes[channel], 1);
}

QuietStamp
quiet_stamp(int node, int channel, uint64 group)
{
	SharedProxy *proxy = own_proxy();

	if (proxy == nullptr || !news_of(node).is_watched)
		return {};

	pg_atomic_uint32 *changes = proxy->nodes[node].changes;
	const uint64 key = hash_bytes_uint32_extended((uint32) node, group);
	/* the key spreads the ends of the intervals, so that no single call has to ask all nodes */
	const uint64 state[] = {pg_atomic_read_u32(&changes[channel]), pg_atomic_read_u32(&changes[all_channels]),
							((uint64) monotonic_now() / 1000 + (key >> 32)) / (uint64) poll_interval_ms()};

	return {(uint32) (key % stamp_places), hash_bytes_extended((const unsigned char *) state, sizeof(state), key) | 1};
}

void
quiet_note(QuietStamp stamp)
{
	if (SharedProxy *proxy = own_proxy(); proxy != nullptr && stamp.value != 0)
		pg_atomic_write_u64(&proxy->stamps[stamp.place], stamp.value);
}

bool
quiet_is_noted(QuietStamp stamp)
{
	SharedProxy *proxy = own_proxy();

	return proxy != nullptr && stamp.value != 0 && pg_atomic_read_u64(&proxy->stamps[stamp.place]) == stamp.value;
}

/* queen_proxy.hints_received(node) returns bigint: null without a listener */
SQL_FUNCTION(queen_cluster_hints_received)
{
	SharedProxy *proxy = own_proxy();

	check_version();
	if (proxy == nullptr)
		PG_RETURN_NULL();
	PG_RETURN_INT64((int64) pg_atomic_read_u64(&proxy->nodes[node_argument(fcinfo)].hints));
}

/* queen_proxy.listener_refusal(node) returns text: why the node keeps refusing the listener, or null */
SQL_FUNCTION(queen_cluster_listener_refusal)
{
	check_version();

	const int node = node_argument(fcinfo);
	const NodeNews news = news_of(node);

	if (!news.is_refused)
		PG_RETURN_NULL();
	PG_RETURN_TEXT_P(cstring_to_text(silence_detail(node, &news)));
}

} // namespace queen::cluster
