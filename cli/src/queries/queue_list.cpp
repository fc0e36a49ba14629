/*
 * queue_list.cpp: the queues of the session's tenant. See queue_list.h.
 */
#include "queries/queue_list.h"

#include <fmt/format.h>

#include "queries/statistics.h"

namespace queen::cli::queries
{

namespace
{

constexpr std::int64_t all_rows = INT32_MAX;

/* For a row d of collected counts. Only a queue with other jobs than ready ones and those in flight can have any. */
Statement
collected_waiting(const Connection &db, bool has_statistics)
{
	Statement count(
		"CASE WHEN d.kind = 'log' THEN NULL::bigint WHEN d.messages <= d.ready + d.in_flight THEN 0 WHEN d.messages > 0 THEN ");

	if (has_statistics)
		count.sql("coalesce(((SELECT jsonb_object_agg(queue, waiting) FROM ($1) w) ->> d.queue)::bigint, 0)",
				  select_waiting(db));
	else
		count.sql(db.spans_cluster() ? Sql("NULL") : Sql("(SELECT count FROM queen.count_jobs(d.queue, 'waiting'))"));
	return count.sql(" END");
}

} // namespace

void
needing_right(const char *right, const std::function<void()> &work)
{
	try
	{
		work();
	}
	catch (Error &error)
	{
		if (error.sqlstate == "42501" && error.hint.empty())
			error.hint = fmt::format("This needs the {0} right for the queue, which queen.grant_{0}() gives.", right);
		throw;
	}
}

Result
run_with_right(Connection &db, const char *right, const Statement &statement)
{
	Result result;

	needing_right(right, [&] { result = db.run(statement); });
	return result;
}

bool
may_call(Connection &db, const char *function)
{
	return db
		.run("SELECT bool_or(has_function_privilege(oid, 'EXECUTE')) FROM pg_catalog.pg_proc "
			 "WHERE pronamespace = 'queen'::regnamespace AND proname = $1",
			 function)
		.value()
		.boolean();
}

bool
may_call(Connection &db, Sql function, const Statement &arguments)
{
	if (!db.spans_cluster())
		return may_call(db, std::string(function.text).c_str());
	try
	{
		db.run("SELECT FROM queen.$1($2)", function, arguments);
		return true;
	}
	catch (const Error &error)
	{
		/* also a queue that is unknown, or of the other kind */
		if (!error.sqlstate.starts_with("42"))
			throw;
		return error.sqlstate != "42501";
	}
}

Error
no_such_queue(const std::string &queue)
{
	Error error("queue \"" + queue + "\" does not exist", "\"queen ls\" lists the queues.");

	error.sqlstate = "42704";
	return error;
}

std::vector<QueueName>
queue_names(Connection &db, const OptionalText &queue)
{
	std::vector<QueueName> names;

	for (const Row row :
		 run_with_right(db, "consumer", Statement("SELECT queue, kind FROM queen.describe_queues($1)", queue)))
		names.push_back({row["queue"].text(), row["kind"].view() == "log"});
	if (!queue || !names.empty())
		return names;
	/* jobs can be scheduled for a queue that does not exist yet */
	if (!db.try_run({"42704"}, Statement("SELECT FROM queen.list_jobs($1, max_rows => 1)", *queue)))
		throw no_such_queue(*queue);
	return {{*queue, false}};
}

Result
describe_queues(Connection &db, const OptionalText &queue)
{
	const Statement name = Statement().value_or_null(queue);
	const bool has_statistics = may_call(db, "list_queue_stats", name);
	const Statement statistics = Statement("queen.list_queue_stats($1, max_rows => $2)", queue, all_rows);

	if (has_statistics && !may_call(db, "describe_queues", name))
		return db.run("SELECT queue, kind, paused, ready, in_flight, scheduled, running, retrying, dead, messages, "
					  "blocked, partitions, consumers, oldest_ready_age, added_rate, "
					  "completed_rate, failed_rate, NULL::jsonb AS options, NULL::timestamptz AS created_at, "
					  "collected_at, coalesce(running, in_flight) AS _running, $1 AS waiting FROM $2 d",
					  collected_waiting(db, true), statistics);

	Statement statement(
		"SELECT d.queue, d.kind, d.paused, coalesce(c.ready, d.ready) AS ready, "
		"coalesce(c.running + c.retrying, d.in_flight) AS in_flight, coalesce(c.scheduled, d.scheduled) AS scheduled, "
		"coalesce(c.running, d.running) AS running, coalesce(c.retrying, d.retrying) AS retrying, "
		"coalesce(c.dead, d.dead) AS dead, "
		"coalesce(c.ready + c.running + c.retrying + coalesce(c.waiting, 0), d.messages) AS messages, "
		"s.blocked, s.partitions, s.consumers, s.oldest_ready_age, s.added_rate, s.completed_rate, s.failed_rate, "
		"d.options, d.created_at, d.collected_at, coalesce(c.running, d.running, d.in_flight) AS _running, "
		"coalesce(c.waiting, ");

	statement.append(collected_waiting(db, has_statistics)).sql(") AS waiting FROM queen.describe_queues(");
	statement.sql("$1) d LEFT JOIN ", queue);
	if (has_statistics)
		statement.append(statistics);
	else
		statement.sql("jsonb_to_recordset('[]')");
	return run_with_right(
		db, "consumer",
		statement
			.sql(has_statistics ? Sql(" s")
								: Sql(" s (queue text, blocked bigint, partitions bigint, consumers bigint, "
									  "oldest_ready_age float8, added_rate float8, completed_rate float8, "
									  "failed_rate float8)"))
			.sql(
				" USING (queue), LATERAL (SELECT max(count) FILTER (WHERE state = 'ready') AS ready, "
				"max(count) FILTER (WHERE state = 'scheduled') AS scheduled, "
				"max(count) FILTER (WHERE state = 'running') AS running, "
				"max(count) FILTER (WHERE state = 'retrying') AS retrying, "
				"max(count) FILTER (WHERE state = 'waiting') AS waiting, "
				"max(count) FILTER (WHERE state = 'dead') AS dead "
				"FROM queen.count_jobs(d.queue, 'scheduled, ready, running, retrying, dead, waiting') WHERE d.kind = 'work'")
			.sql(db.has_left_out_node ? Sql(" AND false") : Sql("")) /* counting needs all nodes */
			.sql(queue ? Sql("") : Sql(" AND d.collected_at IS NULL"))
			.sql(") c ORDER BY d.queue COLLATE \"C\""));
}

} // namespace queen::cli::queries
