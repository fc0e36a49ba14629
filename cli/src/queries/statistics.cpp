/*
 * statistics.cpp: the statements of statistics.h.
 */
#include "queries/statistics.h"

namespace queen::cli::queries
{

Result
problems(Connection &connection, const OptionalText &queue, std::int64_t max_rows, const char *which)
{
	return connection.run(Statement("SELECT *, split_part(as_seen, '-', 1) AS _id FROM queen.stat_problems(tenant => ")
							  .sql(own_tenant)
							  .named("queue", queue)
							  .named("max_rows", max_rows)
							  .named("options", which)
							  .sql(")"));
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
	return connection.run(Statement("SELECT * FROM queen.list_cron_runs(").value(queue).sql(", ").value(key).sql(")"));
}

Result
queue_totals(Connection &connection)
{
	return connection.run("SELECT * FROM queen.sum_queue_stats()");
}

Result
queue_stats(Connection &connection, const QueueSelection &selection)
{
	return connection.run(Statement("SELECT * FROM queen.list_queue_stats(order_by => ")
							  .value(selection.order_by)
							  .named("queue", selection.queue)
							  .named("search", selection.search)
							  .named("unattended", selection.unattended ? OptionalText("true") : std::nullopt)
							  .named("after", selection.after)
							  .named("max_rows", selection.max_rows)
							  .sql(")"));
}

Statement
select_waiting(const Connection &connection)
{
	return Statement("SELECT queue, sum(waiting)::bigint AS waiting FROM ")
		.sql(connection.spans_cluster() ? Sql("queen_cluster") : Sql("queen"))
		.sql(".pg_stat_queen_queues WHERE waiting > 0 AND tenant = ")
		.sql(own_tenant)
		.sql(" GROUP BY queue");
}

std::map<std::string, std::int64_t>
waiting_jobs(Connection &connection)
{
	std::map<std::string, std::int64_t> counts;

	try
	{
		for (const Row row : connection.run(select_waiting(connection)))
			counts[row["queue"].text()] = row["waiting"].integer();
	}
	catch (const Error &error)
	{
		if (error.sqlstate != "42501")
			throw;
	}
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
		groups
			.sql("(SELECT consumer_group, bool_or(paused) AS paused, sum(ready) AS ready, "
				 "sum(in_flight) AS in_flight, sum(blocked) AS blocked, sum(completed) AS completed, "
				 "max(oldest_ready_age) AS oldest_ready_age, bool_and(unused) AS unused, max(consumers) AS consumers "
				 "FROM queen_cluster.pg_stat_queen_groups WHERE tenant = ")
			.sql(own_tenant)
			.sql(" AND queue = ")
			.value(queue)
			.sql(" GROUP BY 1) g");
	else
		groups.sql("queen.stat_group_states(").value(queue).sql(")");
	return connection.run(groups.sql(" ORDER BY ready + blocked DESC, consumer_group LIMIT ").value(max_rows));
}

Statement
select_workers(Connection &connection, const OptionalText &queue)
{
	if (!connection.spans_cluster())
		return Statement("SELECT * FROM queen.stat_consumers(")
			.value_or_null(queue)
			.sql(") WHERE tenant = ")
			.sql(own_tenant);

	Statement workers("SELECT tenant, queue, consumer_group, pid, role, application_name, state, state_since, held, "
					  "taken, last_take, last_call, first_call, node FROM queen_cluster.pg_stat_queen_consumers");

	workers.sql(" WHERE tenant = ").sql(own_tenant);
	return queue ? workers.sql(" AND queue = ").value(*queue) : workers;
}

Result
workers_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	return connection.run(
		select_workers(connection, queue).sql(" ORDER BY consumer_group, pid NULLS FIRST LIMIT ").value(max_rows));
}

Result
handlers(Connection &connection, const OptionalText &queue)
{
	Statement query("SELECT *, cardinality(pids) || ' of ' || workers AS _processes, ");

	query.sql(connection.spans_cluster() ? Sql("node AS _node FROM queen_cluster") : Sql("NULL AS _node FROM queen"));
	query.sql(".pg_stat_queen_handlers WHERE tenant = ").sql(own_tenant);
	if (queue)
		query.sql(" AND queue = ").value(*queue);
	return connection.run(
		query.sql(" ORDER BY array_position('{blocked,off,running,waiting}', state), queue, consumer_group, _node"));
}

std::optional<Result>
visible_handlers(Connection &connection, const OptionalText &queue)
{
	try
	{
		return handlers(connection, queue);
	}
	catch (const Error &error)
	{
		if (error.sqlstate != "42501")
			throw;
		return std::nullopt;
	}
}

Result
blocked_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	return connection.run(
		Statement("SELECT * FROM queen.list_blocked(").value(queue).named("max_rows", max_rows).sql(")"));
}

Result
limits_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	return connection.run(
		Statement("SELECT * FROM queen.list_limit_stats(").value(queue).named("max_rows", max_rows).sql(")"));
}

} // namespace queen::cli::queries
