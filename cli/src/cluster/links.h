/*
 * links.h: connections that another thread can break, so that nobody goes on waiting for a server that hangs.
 */
#ifndef QUEEN_CLI_CLUSTER_LINKS_H
#define QUEEN_CLI_CLUSTER_LINKS_H

#include <atomic>
#include <mutex>

#include "db/connection.h"

namespace queen::cli
{

/* For any thread. The caller numbers the servers. */
class Links
{
  public:
	std::shared_ptr<Connection> connect(int server, const ConnectionOptions &options);
	std::shared_ptr<Connection> adopt(int server, std::unique_ptr<Connection> connection);

	/* Statements and attempts to connect that are under way throw ConnectionError. */
	void cut(int server);

	/* The same for all servers, and for good. */
	void close();

	/* Has this process left an attempt to connect behind, which may still run? */
	static bool has_abandoned_thread();

  private:
	struct Link;

	std::shared_ptr<Link> add(int server);

	static inline std::atomic<bool> has_abandoned_ = false;

	std::mutex mutex_;
	std::multimap<int, std::weak_ptr<Link>> links_;
	bool is_closed_ = false;
};

} // namespace queen::cli

#endif
