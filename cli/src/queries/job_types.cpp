/*
 * job_types.cpp: the statements of job_types.h.
 */
#include "queries/job_types.h"

#include "queries/queue_list.h"
#include "queries/statistics.h"

namespace queen::cli::queries
{

namespace
{

/* The cast is for queen.follow, which returns json. */
constexpr Sql message_arguments = "queen.job_arguments(message::jsonb)";

Sql
order_of_types(const std::string &name)
{
	static const std::map<std::string_view, Sql> orders = {{"trouble", Sql("state = 'failing' DESC, state = 'ok', ")},
														   {"name", Sql("")},
														   {"completed", Sql("completed DESC, ")},
														   {"failed", Sql("failed DESC, ")},
														   {"wait", Sql("wait_p95 DESC NULLS LAST, ")},
														   {"run", Sql("run_p95 DESC NULLS LAST, ")}};

	if (!orders.contains(name))
		throw UsageError("invalid order \"" + name + "\"",
						 "Valid orders are trouble, name, completed, failed, wait and run.");
	return orders.at(name);
}

/* The rows of the nodes, added up. The arrays have one more dimension, for the nodes. */
Statement
summed_over_nodes(const Statement &rows)
{
	return Statement(
		"SELECT queue, type, coalesce(min(state) FILTER (WHERE state <> 'ok'), 'ok') AS state, "
		"min(state_since) AS state_since, sum(completed)::bigint AS completed, sum(failed)::bigint AS failed, "
		"sum(dead)::bigint AS dead, sum(postponed)::bigint AS postponed, max(wait_p50) AS wait_p50, "
		"max(wait_p95) AS wait_p95, max(wait_p99) AS wait_p99, max(run_p50) AS run_p50, max(run_p95) AS run_p95, "
		"max(run_p99) AS run_p99, max(last_completed_at) AS last_completed_at, max(last_error_at) AS last_error_at, "
		"(array_agg(last_error ORDER BY last_error_at DESC NULLS LAST))[1] AS last_error, "
		"(array_agg(last_cause ORDER BY last_error_at DESC NULLS LAST))[1] AS last_cause, "
		"array_agg(completed_by_minute) AS completed_by_minute, array_agg(failed_by_minute) AS failed_by_minute, "
		"max(bucket_bounds) AS bucket_bounds, array_agg(wait_buckets) AS wait_buckets, "
		"array_agg(run_buckets) AS run_buckets, sum(wait_total) AS wait_total, "
		"sum(run_total) AS run_total, min(stats_reset) AS stats_reset FROM ($1) n GROUP BY queue, type",
		rows);
}

Statement
rows_of_types(const Connection &db, const TypeSelection &selection)
{
	Statement rows("SELECT * FROM queen.stat_job_types(");

	rows.value_or_null(selection.queue);
	/* the sum for a cluster needs the nodes on which the type is healthy, too */
	if (selection.only_troubled && !db.spans_cluster())
		rows.named("options", R"({"troubled": true})");
	rows.sql(") WHERE tenant = $1", own_tenant);
	if (selection.type)
		rows.sql(" AND coalesce(type, $1) = $2", no_type, *selection.type);
	if (selection.search)
		rows.sql(" AND strpos(lower(concat(queue, ' ', type)), lower($1)) > 0", *selection.search);
	return db.spans_cluster() ? summed_over_nodes(rows) : rows;
}

} // namespace

Statement
brief_content(const Connection &db)
{
	return Statement("$1 AS type, (SELECT CASE WHEN length(a) > 1000 THEN $2 || '...' ELSE a END "
					 "FROM left(coalesce($3::text, 'bytes: ' || encode(substr(payload, 1, 1001), "
					 "'escape')), 1001) a) AS _arguments",
					 job_type, db.left("a", 1000), message_arguments);
}

Statement
full_content()
{
	return Statement("$1 AS type, nullif($2, message::jsonb) AS arguments", job_type, message_arguments);
}

Result
job_types(Connection &db, const TypeSelection &selection)
{
	Statement query("SELECT queue, type, state, state_since, completed, failed, dead, postponed, wait_p50, wait_p95, "
					"wait_p99, run_p50, run_p95, run_p99, last_completed_at, last_error_at, last_error, last_cause, ");
	const auto add_array = [&](Sql name) {
		if (db.spans_cluster())
			query.sql("ARRAY(SELECT sum(v)::bigint FROM unnest($1) WITH ORDINALITY u (v, i) "
					  "GROUP BY (i - 1) % array_length($1, 2) ORDER BY min(i)) AS ",
					  name);
		query.sql(name).sql(", ");
	};

	add_array("completed_by_minute");
	add_array("failed_by_minute");
	query.sql("bucket_bounds, ");
	add_array("wait_buckets");
	add_array("run_buckets");
	query.sql("wait_total, run_total, stats_reset, _total FROM (SELECT *, count(*) OVER () AS _total FROM ($1) t $2 "
			  "ORDER BY $3 queue, type LIMIT $4 OFFSET $5) page",
			  rows_of_types(db, selection), selection.only_troubled ? Sql("WHERE state <> 'ok'") : Sql(""),
			  order_of_types(selection.order_by), selection.max_rows, selection.offset);
	return run_with_right(db, "reader", query);
}

Result
job_causes(Connection &db, const std::string &queue, const std::string &states, const OptionalText &type,
		   std::int64_t max_rows, std::int64_t max_examined)
{
	return run_with_right(
		db, "consumer",
		Statement("SELECT $1::text AS queue, type, cause, count, first_failed_at, last_failed_at, next_run_at, "
				  "example_message_id, example_error, coalesce(cause, '(other causes)') AS _cause "
				  "FROM queen.list_job_causes($1, state => $2, type => $3, max_rows => $4, "
				  "options => jsonb_build_object('max_examined', $5",
				  queue, states, type == no_type ? std::nullopt : type, max_rows, max_examined)
			.sql(type == no_type ? Sql(", 'untyped', true))") : Sql("))")));
}

} // namespace queen::cli::queries
