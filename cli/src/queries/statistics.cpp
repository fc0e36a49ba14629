/*
 * statistics.cpp: the statements of statistics.h.
 */
#include "queries/statistics.h"

namespace queen::cli::queries
{

Result
problems(Connection &connection, const OptionalText &queue, std::int64_t max_rows)
{
	return connection.run(Statement("SELECT * FROM queen.list_problems(tenant => ")
							  .sql(own_tenant)
							  .named("queue", queue)
							  .named("max_rows", max_rows)
							  .sql(")"));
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

Result
total_throughput(Connection &connection, const std::string &period, const std::string &step)
{
	return connection.run(Statement("SELECT * FROM queen.throughput(tenant => ")
							  .sql(own_tenant)
							  .named("period", period)
							  .named("step", step)
							  .sql(")"));
}

Result
groups_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	return connection.run(Statement("SELECT * FROM queen.stat_group_states(")
							  .value(queue)
							  .sql(") ORDER BY ready + blocked DESC, consumer_group LIMIT ")
							  .value(max_rows));
}

Result
workers_of(Connection &connection, const std::string &queue, std::int64_t max_rows)
{
	return connection.run(Statement("SELECT * FROM queen.stat_consumers(")
							  .value(queue)
							  .sql(") ORDER BY consumer_group, pid NULLS FIRST LIMIT ")
							  .value(max_rows));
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
