/*
 * queues.h: what the worker asks about its queues, beside the protocol: for --until-empty, and for its warnings.
 */
#ifndef QUEEN_CLI_WORKER_QUEUES_H
#define QUEEN_CLI_WORKER_QUEUES_H

#include "db/connection.h"

namespace queen::cli
{

enum class QueueKind
{
	unknown, /* it does not exist yet */
	log,
	work,
};

/* It also works on a proxy. */
QueueKind kind_of_queue(Connection &connection, const std::string &queue);

/* Does the log have groups, of those that the role may see, but none called "default"? It also works on a proxy. */
bool has_only_named_groups(Connection &connection, const std::string &queue);

/* Is anything ready, running, postponed or waiting for a retry? It reads the whole queue, which is from routed_queue. */
bool has_messages(Connection &connection, QueueKind kind, const Statement &queue, const std::string &group);

} // namespace queen::cli

#endif
