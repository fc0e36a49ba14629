/*
 * cluster.h: a client's view of a cluster: a current map, and connections straight to the nodes.
 *
 * Only a thread of its own talks to the proxy, so nothing waits for a proxy that is away: the last map stays in use.
 * When the map shows that a node has gone away or has another address, the connections to it are broken.
 */
#ifndef QUEEN_CLI_CLUSTER_CLUSTER_H
#define QUEEN_CLI_CLUSTER_CLUSTER_H

#include <condition_variable>
#include <deque>
#include <future>
#include <thread>

#include "cluster/bucket_map.h"
#include "cluster/identity.h"
#include "cluster/links.h"

namespace queen::cli
{

/* For any thread. */
class Cluster
{
  public:
	/* options lead to the proxy again. on_map is called, in another thread, after each later reading of the map. */
	Cluster(std::unique_ptr<Connection> proxy, ConnectionOptions options, std::function<void()> on_map = {});
	~Cluster();

	std::shared_ptr<const BucketMap> map() const;

	/* With the role and tenant of the first session on the proxy. */
	std::shared_ptr<Connection> connect(int node);

	/* Breaks the connections to it. */
	void disconnect(int node);

	/* These two return at once. The second reads the map now, and its result is empty. */
	std::future<Result> ask_proxy(const Statement &statement);
	std::future<Result> refresh();

	/* Breaks all connections, and refuses new ones. */
	void close();

  private:
	std::future<Result> submit(std::function<Result()> request);
	void serve();
	Connection &proxy();
	void read_map();

	const ConnectionOptions options_;
	const std::function<void()> on_map_;
	Links links_;
	std::shared_ptr<Connection> proxy_;
	const Identity identity_;
	bool has_warned_ = false;

	mutable std::mutex mutex_; /* for the rest */
	std::condition_variable changed_;
	std::shared_ptr<const BucketMap> map_;
	std::deque<std::packaged_task<Result()>> requests_;
	std::atomic<bool> is_closed_ = false;
	std::thread thread_;
};

} // namespace queen::cli

#endif
