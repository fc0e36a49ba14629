/*
 * server.h: one of the worker's servers: the only one, or a node of a cluster.
 */
#ifndef QUEEN_CLI_WORKER_SERVER_H
#define QUEEN_CLI_WORKER_SERVER_H

#include "cluster/cluster.h"
#include "worker/log.h"
#include "worker/options.h"

namespace queen::cli
{

/* For any thread. */
struct Server
{
	std::shared_ptr<Connection> connect() const;
	void prepare(Connection &connection) const;

	/* As the proxy last said. A single server has no epoch, and is never away. */
	OptionalText epoch() const;
	bool is_away() const;
	bool has_left() const;

	/* Throws if the node has been replaced since this connection was made. */
	void check(Connection &connection) const;

	/* Names the node. */
	void warn(const std::string &text) const;

	const WorkerOptions &options;
	Log &log;
	Links &links; /* to a single server */
	Cluster *cluster = nullptr;
	std::optional<int> node;
};

} // namespace queen::cli

#endif
