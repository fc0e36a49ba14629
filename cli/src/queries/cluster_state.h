/*
 * cluster_state.h: the nodes, moves and outbox of a proxy. All of them answer while nodes are away.
 */
#ifndef QUEEN_CLI_QUERIES_CLUSTER_STATE_H
#define QUEEN_CLI_QUERIES_CLUSTER_STATE_H

#include "db/connection.h"

namespace queen::cli::queries
{

/* queen_cluster.list_nodes. Without pg_monitor only node, state, buckets and connection; "failing" is then "away". */
Result cluster_nodes(Connection &connection);

/* queen_cluster.list_moves, with the number of buckets in _count. */
Result cluster_moves(Connection &connection);

/* queen_cluster.count_outbox, what fails first. _tenant is null for that of the session. */
Result cluster_outbox(Connection &connection);

} // namespace queen::cli::queries

#endif
