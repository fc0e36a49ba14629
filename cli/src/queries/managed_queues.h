/*
 * managed_queues.h: running a query over all queues that the role is an admin of.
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
		if (!connection.is_before_1_2())
			return connection.run(query("(SELECT queue, kind, dead FROM queen.describe_queues()) q"));
	}
	catch (const Error &error)
	{
		/* the role consumes from queues that it does not manage */
		if (error.sqlstate != "42501")
			throw;
	}
	/* slower, since it counts partitions */
	return connection.run(query("(SELECT queue, kind, NULL::bigint AS dead FROM queen.list_queues()) q"));
}

} // namespace queen::cli::queries

#endif
