/*
 * queue_list.h: the queues of the session's tenant, as far as the caller's rights show them.
 */
#ifndef QUEEN_CLI_QUERIES_QUEUE_LIST_H
#define QUEEN_CLI_QUERIES_QUEUE_LIST_H

#include "db/connection.h"

namespace queen::cli::queries
{

/* If the server refuses, it names a function. These add the right that the role lacks: producer, consumer or admin. */
void needing_right(const char *right, const std::function<void()> &work);
Result run_with_right(Connection &db, const char *right, const Statement &statement);

/* Has the role been granted this function of the extension, for any queue? */
bool may_call(Connection &db, const char *function);

/* The same for a connection that may span a cluster. Only the nodes know the rights, so it tries these arguments. */
bool may_call(Connection &db, Sql function, const Statement &arguments);

Error no_such_queue(const std::string &queue);

struct QueueName
{
	std::string name;
	bool is_log;
};

/* All whose messages the caller may read, or the given one, which must exist. */
std::vector<QueueName> queue_names(Connection &db, const OptionalText &queue);

/*
 * All queues or one, with their counts. What the role may not see is null. Jobs are counted on the
 * spot if one queue is asked for, or if the collector has not seen the queue; collected_at tells the age of the rest.
 */
Result describe_queues(Connection &db, const OptionalText &queue);

} // namespace queen::cli::queries

#endif
