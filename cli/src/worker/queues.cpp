/*
 * queues.cpp: questions about queues. See queues.h.
 */
#include "worker/queues.h"

namespace queen::cli
{

QueueKind
kind_of_queue(Connection &connection, const std::string &queue)
{
	const auto found =
		connection.try_run({"42501"}, Statement("SELECT kind FROM $1.describe_queues($2)", connection.schema(), queue));

	/* a right that is limited to a consumer group does not cover this call, and is of use only for a log */
	if (!found)
		return QueueKind::log;
	return found->empty() ? QueueKind::unknown : found->value().view() == "log" ? QueueKind::log : QueueKind::work;
}

bool
has_only_named_groups(Connection &connection, const std::string &queue)
{
	/* the declaration says more about a missing right or queue */
	const auto found = connection.try_run(
		{"42501", "42704", "42809"},
		Statement("SELECT bool_and(consumer_group <> 'default') FROM $1.list_groups($2)", connection.schema(), queue));

	return found && found->value().boolean();
}

bool
has_messages(Connection &connection, QueueKind kind, const Statement &queue, const std::string &group)
{
	Statement call("SELECT EXISTS (SELECT FROM ");

	if (kind == QueueKind::log)
		call.sql("queen.lag($1, consumer_group => $2) WHERE lag > 0)", queue, group);
	else
		/* Only a count misses nothing, and only a list tells a postponed job from a timer. It has the timers last. */
		call.sql("queen.count_jobs($1, 'ready, running, retrying') WHERE count > 0) "
				 "OR EXISTS (SELECT FROM queen.list_jobs($1, 'ready, running, retrying, scheduled', max_rows => 1) "
				 "WHERE state <> 'scheduled' OR wait_reason = 'postponed')",
				 queue);
	try
	{
		const auto has_any = [&] { return connection.run(call).value().boolean(); };

		if (kind != QueueKind::work)
			return kind == QueueKind::log && has_any();
		if (has_any())
			return true;
		/* the last job may have ended another's wait: a take without a worker or slots makes that one ready */
		connection.run("SELECT queen.worker_take(NULL, ARRAY[$1], slots => 0) "
					   "FROM queen.list_jobs($1, 'waiting', max_rows => 1)",
					   queue);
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
