/*
 * statistics.cpp: the statements of statistics.h.
 */
#include "queries/statistics.h"

namespace queen::cli::queries
{

Result
problems(Connection &connection, const OptionalText &queue, std::int64_t max_rows, const char *which)
{
	return connection.run("SELECT *, split_part(as_seen, '-', 1) AS _id "
						  "FROM queen.stat_problems(tenant => $1, queue => $2, max_rows => $3, options => $4)",
						  own_tenant, queue, max_rows, which);
}

/* Asks about a name that nobody would grant, nor its prefix. */
bool
sees_only_some_queues(Connection &connection)
{
	return !connection.run("SELECT queen.has_right('list_problems', '~?')").value().boolean();
}

Result
cron_runs(Connection &connection, const std::string &queue, const std::string &key)
{
	return connection.run("SELECT * FROM queen.list_cron_runs($1, $2)", queue, key);
}

Result
queue_stats(Connection &connection, const QueueSelection &selection)
{
	return connection.run(
		"SELECT * FROM queen.list_queue_stats(order_by => $1, queue => $2, search => $3, unattended => $4, "
		"after => $5, max_rows => $6)",
		selection.order_by, selection.queue, selection.search,
		selection.unattended ? OptionalText("true") : std::nullopt, selection.after, selection.max_rows);
}

Statement
select_waiting(const Connection &connection)
{
	return Statement("SELECT queue, sum(waiting)::bigint AS waiting FROM $1.pg_stat_queen_queues "
					 "WHERE waiting > 0 AND tenant = $2 GROUP BY queue",
					 connection.schema(), own_tenant);
}

std::map<std::string, std::int64_t>
waiting_jobs(Connection &connection)
{
	std::map<std::string, std::int64_t> counts;

	for (const Row row : connection.try_run({"42501"}, select_waiting(connection)).value_or(Result()))
		counts[row["queue"].text()] = row["waiting"].integer();
	return counts;
}

std::int64_t
count_waiting(Connection &connection, const OptionalText &queue)
{
	std::int64_t sum = 0;

	for (const auto &[name, count] : waiting_jobs(connection))
		sum += !queue || name == queue ? count : 0;
	return sum;
}

Result
groups_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	Statement groups("SELECT * FROM ");

	/* a consumer attends every node, and counts once */
	if (connection.spans_cluster())
		groups.sql("(SELECT consumer_group, bool_or(paused) AS paused, sum(ready) AS ready, "
				   "sum(in_flight) AS in_flight, "
				   "sum(blocked) AS blocked, sum(completed) AS completed, max(oldest_ready_age) AS oldest_ready_age, "
				   "bool_and(unused) AS unused, max(consumers) AS consumers "
				   "FROM queen_cluster.pg_stat_queen_groups WHERE tenant = $1 AND queue = $2 GROUP BY 1) g",
				   own_tenant, queue);
	else
		groups.sql("queen.stat_group_states($1)", queue);
	return connection.run(groups.sql(" ORDER BY ready + blocked DESC, consumer_group LIMIT $1", max_rows));
}

Statement
select_workers(Connection &connection, const OptionalText &queue)
{
	if (!connection.spans_cluster())
		return Statement("SELECT * FROM queen.stat_consumers($1) WHERE tenant = $2", queue, own_tenant);

	Statement workers("SELECT tenant, queue, consumer_group, pid, role, application_name, state, state_since, held, "
					  "taken, last_take, last_call, first_call, node FROM queen_cluster.pg_stat_queen_consumers");

	workers.sql(" WHERE tenant = $1", own_tenant);
	return queue ? workers.sql(" AND queue = $1", *queue) : workers;
}

Result
workers_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	return connection.run(
		select_workers(connection, queue).sql(" ORDER BY consumer_group, pid NULLS FIRST LIMIT $1", max_rows));
}

Statement
select_handlers(const Connection &connection, const OptionalText &queue)
{
	Statement query("SELECT *, cardinality(pids) || ' of ' || workers AS _processes, $1 AS _node "
					"FROM $2.pg_stat_queen_handlers WHERE tenant = $3",
					connection.spans_cluster() ? Sql("node") : Sql("NULL"), connection.schema(), own_tenant);

	if (queue)
		query.sql(" AND queue = $1", *queue);
	return query.sql(" ORDER BY array_position('{blocked,off,running,waiting}', state), queue, consumer_group, _node");
}

std::optional<Result>
visible_handlers(Connection &connection, const OptionalText &queue)
{
	return connection.try_run({"42501"}, select_handlers(connection, queue));
}

Result
blocked_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	return connection.run("SELECT * FROM queen.list_blocked($1, max_rows => $2)", queue, max_rows);
}

Result
limits_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	return connection.run("SELECT * FROM queen.list_limit_stats($1, max_rows => $2)", queue, max_rows);
}

} // namespace queen::cli::queries
