/*
 * managed_queues.h: running a query over all queues that the role is an admin or a reader of.
 */
#ifndef QUEEN_CLI_QUERIES_MANAGED_QUEUES_H
#define QUEEN_CLI_QUERIES_MANAGED_QUEUES_H

#include "db/connection.h"

namespace queen::cli::queries
{

/* query gets an item for FROM, named q, with the columns queue, kind and dead, which is an estimate or null. */
inline Result
over_managed_queues(Connection &connection, const std::function<Statement(Sql)> &query)
{
	try
	{
		return connection.run(query("(SELECT queue, kind, dead FROM queen.describe_queues()) q"));
	}
	catch (const Error &error)
	{
		/* the role consumes from queues that it does not manage */
		if (error.sqlstate != "42501" ||
			!connection.run(Statement("SELECT queen.has_right('list_timers')")).value().boolean())
			throw;
	}
	/* slower, since a proxy asks its nodes about each; OFFSET keeps the query's own conditions away from the other queues */
	return connection.run(query(
		"(SELECT queue, kind, dead FROM queen.describe_queues() WHERE queen.has_right('list_timers', queue) OFFSET 0) q"));
}

} // namespace queen::cli::queries

#endif
