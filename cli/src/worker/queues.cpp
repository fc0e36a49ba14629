/*
 * queues.cpp: questions about queues. See queues.h.
 */
#include "worker/queues.h"

namespace queen::cli
{

QueueKind
kind_of_queue(Connection &connection, const std::string &queue)
{
	try
	{
		const Result found = connection.run(Statement("SELECT kind FROM ")
												.sql(connection.is_proxy() ? Sql("queen_cluster") : Sql("queen"))
												.sql(".describe_queues(")
												.value(queue)
												.sql(")"));

		return found.empty() ? QueueKind::unknown : found.value().view() == "log" ? QueueKind::log : QueueKind::work;
	}
	catch (const Error &error)
	{
		/* a right that is limited to a consumer group does not cover this call, and is of use only for a log */
		if (error.sqlstate != "42501")
			throw;
		return QueueKind::log;
	}
}

bool
has_only_named_groups(Connection &connection, const std::string &queue)
{
	try
	{
		return connection
			.run(Statement("SELECT bool_and(consumer_group <> 'default') IS TRUE FROM ")
					 .sql(connection.is_proxy() ? Sql("queen_cluster") : Sql("queen"))
					 .sql(".list_groups(")
					 .value(queue)
					 .sql(")"))
			.value()
			.boolean();
	}
	catch (const Error &error)
	{
		/* the declaration says more about a missing right or queue */
		if (error.sqlstate != "42501" && error.sqlstate != "42704" && error.sqlstate != "42809")
			throw;
		return false;
	}
}

bool
has_messages(Connection &connection, QueueKind kind, const Statement &queue, const std::string &group)
{
	Statement call("SELECT EXISTS (SELECT FROM ");

	if (kind == QueueKind::log)
		call.sql("queen.lag(").append(queue).named("consumer_group", group).sql(") WHERE lag > 0)");
	else
		/* Only a count misses nothing, and only a list tells a postponed job from a timer. It has the timers last. */
		call.sql("queen.count_jobs(")
			.append(queue)
			.sql(", 'ready, running, retrying') WHERE count > 0) OR EXISTS (SELECT FROM queen.list_jobs(")
			.append(queue)
			.sql(", 'ready, running, retrying, scheduled', max_rows => 1) "
				 "WHERE state <> 'scheduled' OR wait_reason = 'postponed')");
	try
	{
		const auto has_any = [&] { return connection.run(call).value().boolean(); };

		if (kind != QueueKind::work)
			return kind == QueueKind::log && has_any();
		if (has_any())
			return true;
		/* the last job may have ended another's wait: a take without a worker or slots makes that one ready */
		connection.run(Statement("SELECT queen.worker_take(NULL, ARRAY[")
						   .append(queue)
						   .sql("], slots => 0) FROM queen.list_jobs(")
						   .append(queue)
						   .sql(", 'waiting', max_rows => 1)"));
		return has_any();
	}
	catch (const Error &error)
	{
		/* it has been dropped */
		if (error.sqlstate != "42704" && error.sqlstate != "42809")
			throw;
		return false;
	}
}

} // namespace queen::cli
