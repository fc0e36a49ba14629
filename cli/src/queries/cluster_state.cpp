/*
 * cluster_state.cpp: the statements of cluster_state.h.
 */
#include "queries/cluster_state.h"

#include "queries/statistics.h"

namespace queen::cli::queries
{

Result
cluster_nodes(Connection &connection)
{
	if (const auto nodes = connection.try_run({"42501"}, Statement("SELECT * FROM queen_cluster.list_nodes()")))
		return *nodes;
	return connection.run("SELECT node, CASE WHEN epoch IS NULL THEN 'away' ELSE 'up' END AS state, "
						  "CASE WHEN epoch IS NOT NULL THEN cardinality(buckets) END AS buckets, NULL AS moving, "
						  "NULL AS lag, NULL AS dead, NULL AS timers, connection, NULL AS error "
						  "FROM queen_cluster.bucket_map()");
}

Result
cluster_moves(Connection &connection)
{
	return connection.run("SELECT source, target, to_json(buckets) AS buckets, step, active_at, "
						  "cardinality(buckets) AS _count FROM queen_cluster.list_moves() ORDER BY source");
}

Result
cluster_outbox(Connection &connection)
{
	return connection.run("SELECT *, nullif(tenant, $1) AS _tenant FROM queen_cluster.count_outbox() "
						  "ORDER BY failed = 0, oldest_at",
						  own_tenant);
}

} // namespace queen::cli::queries
