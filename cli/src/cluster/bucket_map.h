/*
 * bucket_map.h: the nodes of a cluster, and which of them has a partition.
 */
#ifndef QUEEN_CLI_CLUSTER_BUCKET_MAP_H
#define QUEEN_CLI_CLUSTER_BUCKET_MAP_H

#include <array>

#include "db/connection.h"

namespace queen::cli
{

inline constexpr int bucket_count = 1024;

/* As queen.bucket, of a name in the database's encoding. */
int bucket_of(std::string_view name);

struct BucketMap
{
	struct Node
	{
		OptionalText epoch;	 /* none while it is away or out of date */
		std::string address; /* changes with a failover */
		ConnectionOptions options;
		OptionalText last_epoch = epoch; /* a Cluster keeps it while the node is away */
	};

	explicit BucketMap(Connection &proxy);

	bool is_up(int node) const;
	OptionalText last_epoch(int node) const;

	std::map<int, Node> nodes;
	std::array<std::optional<int>, bucket_count> owners;
};

/* A queue as the argument of a function. The node, if there is one, refuses the call unless it is the right server. */
Statement routed_queue(const std::string &queue, std::optional<int> node, const OptionalText &epoch = {});

/* The node has done nothing: the map has changed, or a proxy must first create the queue or the group. */
inline constexpr const char *wrong_node = "QN005";
inline constexpr const char *unknown_on_node = "QN006";

/* Throws wrong_node unless the server is that node, at that epoch or a later one. A replaced primary has an earlier one. */
void check_server(Connection &connection, const std::string &queue, int node, const OptionalText &epoch);

/* The same error, beginning with "node N: " if there is a node. */
Error on_node(std::optional<int> node, const Error &error);

} // namespace queen::cli

#endif
