/*
 * router.h: finds the nodes for the messages of "queen send", and keeps a connection to each.
 */
#ifndef QUEEN_CLI_TRANSFER_ROUTER_H
#define QUEEN_CLI_TRANSFER_ROUTER_H

#include <random>
#include <unordered_map>

#include "cluster/cluster.h"
#include "transfer/destination.h"

namespace queen::cli
{

class Router
{
  public:
	Router(std::unique_ptr<Connection> proxy, const ConnectionOptions &options);

	/* A node that has the queue, and its kind; or else any node. */
	std::pair<std::shared_ptr<Connection>, OptionalText> find_queue(const std::string &queue);

	/*
	 * Moves the messages to their nodes, in order. Jobs stay together, on node_of_jobs if there is one. If a message has
	 * no node, it throws and moves none.
	 */
	std::map<int, std::vector<Outgoing>> split(const Destination &to, std::vector<Outgoing> &messages,
											   std::optional<int> node_of_jobs);

	/* The destination for a node of the last split. */
	Destination aim(Destination to, int node) const;

	std::shared_ptr<Connection> connection_to(int node);

	/* Drops its connection. Jobs that any node can take avoid it for a while. */
	void give_up(int node);

	/* Reads the map again, unless the proxy is away. */
	void refresh();

	std::shared_ptr<const BucketMap> newest_map() const;

	Result ask_proxy(const Statement &statement);

  private:
	void convert_names(const Destination &to, const std::vector<Outgoing> &messages);
	void convert(std::span<const std::string> names);
	std::optional<int> owner_of(const Destination &to, const std::string &partition) const;
	std::optional<int> any_node();
	Error no_node(const std::string &what) const;

	const bool converts_; /* the database has another encoding than this program */
	Cluster cluster_;
	std::shared_ptr<const BucketMap> map_; /* of the last split */
	std::map<int, std::shared_ptr<Connection>> connections_;
	std::map<int, std::chrono::steady_clock::time_point> avoided_until_;
	std::unordered_map<std::string, int> buckets_; /* of names that had to be converted */
	std::minstd_rand random_{std::random_device()()};
};

} // namespace queen::cli

#endif
