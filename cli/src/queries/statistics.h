/*
 * statistics.h: problems, pages of queues, and the parts of one queue, in the session's tenant.
 *
 * All of them need the right of an admin or pg_monitor. None takes longer with more jobs or partitions.
 * The results have the columns of the SQL functions, which docs/reference describes.
 */
#ifndef QUEEN_CLI_QUERIES_STATISTICS_H
#define QUEEN_CLI_QUERIES_STATISTICS_H

#include "db/connection.h"

namespace queen::cli::queries
{

/* The session's tenant as an expression. Without it, members of pg_monitor get all tenants. */
inline constexpr Sql own_tenant = "coalesce(nullif(current_setting('queen.tenant', true), ''), repeat('0', 32))::uuid";

/* The options of queen.stat_problems. */
inline constexpr const char *open_problems = "{}";
inline constexpr const char *all_problems = R"({"with_dismissed": true})";
inline constexpr const char *dismissed_problems = R"({"only_dismissed": true})";

/*
 * queen.stat_problems, with the column _id, which a problem keeps while its causes change. Those of the database have a null
 * queue, and are included even if a queue is given.
 */
Result problems(Connection &connection, const OptionalText &queue, std::int64_t max_rows, const char *which);

/* Would this role miss the problems of some queues, and those of the installation? */
bool sees_only_some_queues(Connection &connection);

/* queen.list_cron_runs */
Result cron_runs(Connection &connection, const std::string &queue, const std::string &key);

struct QueueSelection
{
	OptionalText queue = {};
	OptionalText search = {};
	std::string order_by = "name"; /* or backlog, age, rate, dead */
	bool unattended = false;
	OptionalText after = {};
	std::int64_t max_rows = 100;
};

/* queen.list_queue_stats */
Result queue_stats(Connection &connection, const QueueSelection &selection);

/* Rows of queue and waiting, for the queues that had waiting jobs at the last collection. It reads the state of all. */
Statement select_waiting(const Connection &connection);

/* The same by queue; empty if the role may not see statistics. */
std::map<std::string, std::int64_t> waiting_jobs(Connection &connection);

/* Those of one queue, or of all. */
std::int64_t count_waiting(Connection &connection, const OptionalText &queue);

/* As pg_stat_queen_groups, the greatest backlog first. Of a cluster, only the columns that the pages show. */
Result groups_of(Connection &connection, const std::string &queue, std::int64_t max_rows = 100);

/* "SELECT … WHERE …" with the rows of pg_stat_queen_consumers; of a cluster, with a last column node. */
Statement select_workers(Connection &connection, const OptionalText &queue);

/* The first of those. */
Result workers_of(Connection &connection, const std::string &queue, std::int64_t max_rows = 100);

/* As pg_stat_queen_handlers, those in trouble first; of a cluster, a row for each node. */
Statement select_handlers(const Connection &connection, const OptionalText &queue);

/* The same beside other workers: nothing if the role may not see handlers. */
std::optional<Result> visible_handlers(Connection &connection, const OptionalText &queue);

/* queen.list_blocked */
Result blocked_of(Connection &connection, const std::string &queue, std::int64_t max_rows = 100);

/* queen.list_limit_stats */
Result limits_of(Connection &connection, const std::string &queue, std::int64_t max_rows = 100);

} // namespace queen::cli::queries

#endif
