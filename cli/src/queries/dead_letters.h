/*
 * dead_letters.h: selecting, grouping and reading the dead letters of a queue.
 */
#ifndef QUEEN_CLI_QUERIES_DEAD_LETTERS_H
#define QUEEN_CLI_QUERIES_DEAD_LETTERS_H

#include <map>

#include "db/connection.h"

namespace queen::cli::queries
{

class DeadSelection
{
  public:
	/* Takes cause, error, group, partition, key, since, before, and what content_selection does; none may be empty. */
	DeadSelection(std::string queue_name, const std::map<std::string, std::string> &parameters);

	/* "'queue', cause => …", for queen.search_dead and its relatives. */
	Statement arguments(const Connection &connection) const;

	/* The columns of queen.list_dead_causes. A null cause stands for the rest, a null count for stopping early. */
	Statement causes(const Connection &connection, std::int64_t max_rows, std::int64_t max_examined) const;

	/* "FROM …", with the columns of queen.search_dead. A null dead_id stands for stopping early. */
	Statement page(const Connection &connection, const OptionalText &after, std::int64_t max_rows) const;

	/* Passes all letters, page by page, until take returns false. With is_brief, _arguments replaces the content. */
	void read(Connection &connection, const std::function<bool(const Result &, std::vector<Row>)> &take,
			  bool is_brief = false) const;

	/* False if a filter is for the other kind of queue. */
	bool fits(std::string_view kind) const;

	std::string queue;
	std::map<std::string, std::string> filters;
	bool any_case; /* of the error */
};

/* "FROM …", for dead_ids or message ids, with each letter once: queen.search_dead without cause and resume_after. */
Statement dead_letters_by_id(const std::string &queue, const std::vector<std::string> &ids);

bool is_dead_id(const std::string &id);

/* queue and kind, of the queues that the role manages; those that had the most at the last collection come first. */
Result queues_with_dead_letters(Connection &connection);

} // namespace queen::cli::queries

#endif
