/*
 * messages.cpp: selecting jobs and messages. See messages.h.
 */
#include "queries/messages.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>

#include "queries/waits.h"

namespace queen::cli::queries
{

namespace
{

/* For criteria that the server's function lacks, so many rows are tested at a time. */
constexpr int rows_to_test = 1000;

/* As in queen.find: a message is pushed no more than this before the time in its id. */
constexpr std::int64_t id_margin_seconds = 600;

/* Beyond this, queen.list_groups takes too long for a page that refreshes itself. */
constexpr std::int64_t few_partitions = 10'000;

constexpr Sql common_columns =
	"queue, message_id, state, key, partition, msg_offset, consumer_group, priority, attempts, created_at, "
	"finished_at, duration, wait_reason, wait_detail, wait_until, timer_key, dead_id, ";

/* Ids are UUIDs of version 7, which begin with their time in milliseconds. */
std::int64_t
earliest_push(const std::vector<std::string> &ids)
{
	std::int64_t earliest = INT64_MAX;

	for (const std::string &id : ids)
		earliest = std::min<std::int64_t>(
			earliest, is_uuid(id) && id[14] == '7' ? std::stoll(id.substr(0, 8) + id.substr(9, 4), nullptr, 16) : 0);
	return earliest / 1000 - id_margin_seconds;
}

Statement
job_arguments(const Part &part, const MessageSelection &selection)
{
	std::vector<std::string> states = selection.states;

	std::erase(states, "retained");
	return Statement("$1, state => $2, key => $3, priority => $4$5", part.queue,
					 states.empty() ? OptionalText() : fmt::format("{}", fmt::join(states, ",")), selection.key,
					 selection.priority, selection.content_arguments());
}

/* A call of the source's function, with the same names for the same things. */
Statement
source_of(const Part &part, const MessageSelection &selection, const OptionalText &after, int max_rows,
		  int max_examined)
{
	Statement source;

	if (part.source == Source::jobs)
		source.sql("SELECT *, NULL::text AS partition, NULL::bigint AS msg_offset, NULL::text AS consumer_group, "
				   "NULL::bigint AS dead_id FROM queen.list_jobs($1",
				   job_arguments(part, selection));
	else
		source.sql("SELECT $1::text AS queue, NULL::text AS key, NULL::interval AS duration, ", part.queue);
	if (part.source == Source::log_timers)
		return source.sql("t.*, t.timer_key AS resume_after, p.message, p.payload, p.headers, 'scheduled' AS state, "
						  "NULL::bigint AS msg_offset, NULL::text AS consumer_group, NULL::text AS priority, "
						  "NULL::timestamptz AS finished_at, NULL::bigint AS dead_id, 'scheduled' AS wait_reason, "
						  "'Its time has not come.' AS wait_detail, coalesce(t.retry_at, t.deliver_at) AS wait_until "
						  "FROM queen.list_timers($1, after_key => $2, max_rows => $3) t "
						  "LEFT JOIN queen.peek_timer($1, t.timer_key) p ON true",
						  part.queue, after, max_rows);
	if (part.source != Source::jobs)
		source
			.sql("*, enqueued_at AS created_at, NULL::text AS wait_reason, NULL::text AS wait_detail, "
				 "NULL::timestamptz AS wait_until, ")
			.sql(part.source == Source::log
					 ? Sql("'retained' AS state, NULL::text AS consumer_group, NULL::text AS priority, "
						   "NULL::integer AS attempts, NULL::timestamptz AS finished_at, NULL::text AS last_error, "
						   "NULL::text AS timer_key, NULL::bigint AS dead_id FROM queen.list_messages(")
					 : Sql("'dead' AS state, dead_at AS finished_at, error AS last_error FROM queen.search_dead("))
			.sql("$1, partition => $2$3", part.queue, selection.partition, selection.content_arguments());
	if (part.source != Source::log_dead)
		source.named("order_by", selection.oldest_first ? "oldest" : "newest");
	if (part.source != Source::log_dead && !selection.ids.empty() && !selection.has_short_id())
		source.sql(", message_ids => ").array(selection.ids);
	if (part.source == Source::log)
		source.named("since", selection.since).named("until", selection.before);
	if (part.source == Source::log && !selection.since && !selection.ids.empty())
		source.sql(", since => to_timestamp($1)", earliest_push(selection.ids));
	return source.named("after", after).named("max_rows", max_rows).named("max_examined", max_examined).sql(")");
}

/* The criteria that the source's function lacks, each after an AND. */
Statement
tests_of(const Part &part, const MessageSelection &selection)
{
	Statement tests;
	const auto test = [&](Sql condition, const OptionalText &value) {
		if (value)
			tests.sql(" AND ").sql(condition, *value);
	};

	if (part.source == Source::log)
		return tests;
	test("created_at >= $1", selection.since);
	test("created_at < $1", selection.before);
	if (part.source != Source::jobs && !selection.ids.empty() && !selection.has_short_id())
		tests.sql(" AND message_id = ANY ($1)", selection.ids);
	if (part.source != Source::log_timers)
		return tests;
	test("partition = $1", selection.partition);
	test(selection.any_case ? Sql("strpos(lower(last_error), lower($1)) > 0") : Sql("strpos(last_error, $1) > 0"),
		 selection.error);
	test("message @> $1::jsonb", selection.containing);
	test("headers @> $1::jsonb", selection.headers);
	if (selection.matching)
		tests.sql(" AND jsonb_path_match(message, $1, jsonb_build_object('queen_id', message_id, 'queen_type', $2), "
				  "true)",
				  *selection.matching, job_type);
	if (selection.type)
		tests.sql(" AND coalesce($1, $2) = $3", job_type, no_type, *selection.type);
	if (selection.has_short_id())
		test("message_id::text ILIKE '%' || $1", selection.ids[0]);
	return tests;
}

Statement
columns_of(const Connection &db, Source source, Shape shape)
{
	if (shape == Shape::native && source == Source::jobs)
		return Statement(
			"queue, message_id, state, message, payload, headers, priority, key, attempts, max_attempts, "
			"wait_reason, wait_detail, "
			"wait_until, created_at, enqueued_at, run_at, started_at, visible_until, finished_at, expires_at, "
			"duration, last_error, attempt_history, result, pid, application_name, producer, timer_key, $1",
			full_content());
	if (shape == Shape::native && source == Source::log)
		return Statement("queue, partition, msg_offset, message_id, message, payload, headers, enqueued_at, $1",
						 full_content());
	if (shape != Shape::brief)
		return Statement("$1 last_error, message, payload, headers, $2", common_columns, full_content());

	const Statement progress = source == Source::jobs ? running_progress() : Statement("NULL::text[]");
	/* Python names its exception last. The error of a running or completed job is that of an earlier attempt. */
	const Statement why = db.left("coalesce(CASE WHEN state IN ('retrying', 'dead') THEN last_error END, "
								  "nullif(wait_reason, state), last_error)",
								  65536);

	return Statement(
		"$1 $2 AS last_error, $3 AS _progress, "
		"CASE WHEN state IN ('running', 'completed') THEN array_to_string($3, ' ') ELSE $4 END AS _why, $5",
		common_columns, db.left("last_error", 1000), progress, why, brief_content(db));
}

const char *
right_for(Source source)
{
	return source == Source::jobs || source == Source::log ? "consumer" : "admin";
}

std::optional<FoundMessage>
find_in(Connection &db, const Part &part, const MessageSelection &selection)
{
	Pager pager;
	OptionalText after;

	do
	{
		const MessagePage page = read_messages(db, part, selection, Shape::native, after, 1, most_examined, &pager);

		if (!page.rows.empty())
			return FoundMessage{part, page.result, page.rows[0]};
		after = page.after;
	} while (after);
	return std::nullopt;
}

} // namespace

std::vector<Part>
parts_of(const QueueName &queue, const MessageSelection &selection)
{
	const auto is_of_job = [](const std::string &state) { return state != "retained"; };
	std::vector<Part> parts;

	if (!queue.is_log && !selection.partition &&
		(selection.states.empty() || std::ranges::any_of(selection.states, is_of_job)))
		parts.push_back({queue.name, Source::jobs});
	if (!queue.is_log || selection.key || selection.priority)
		return parts;
	if (selection.has_state("retained") && !selection.error && !selection.cause)
		parts.push_back({queue.name, Source::log});
	if (selection.has_state("dead"))
		parts.push_back({queue.name, Source::log_dead});
	if (selection.has_state("scheduled") && !selection.cause)
		parts.push_back({queue.name, Source::log_timers});
	return parts;
}

MessagePage
read_messages(Connection &db, const Part &part, const MessageSelection &selection, Shape shape,
			  const OptionalText &after, int max_rows, int max_examined, Pager *pager)
{
	const Statement tests = tests_of(part, selection);
	/* one more tells whether this page is the last */
	const int asked = std::min(std::max(max_rows + 1, tests.parameters().empty() ? 0 : rows_to_test),
							   pager != nullptr ? pager->rows : INT32_MAX);
	const Statement query("SELECT $1, resume_after AS _after, message_id IS NOT NULL $2 AS _wanted FROM ($3) m",
						  columns_of(db, part.source, shape), tests,
						  source_of(part, selection, after, asked, max_examined));
	MessagePage page;

	needing_right(right_for(part.source),
				  [&] { page.result = pager != nullptr ? pager->run(db, query) : db.run(query); });
	for (const Row row : page.result)
	{
		if (row["_wanted"].boolean() && std::ssize(page.rows) == max_rows)
			return page;
		if (row["_wanted"].boolean())
			page.rows.push_back(row);
		page.after = row["_after"].optional();
		page.stopped_early = std::ssize(page.rows) < max_rows;
		if (row["message_id"].is_null())
			return page;
	}
	if (page.result.size() < asked && (pager == nullptr || !pager->was_cut))
	{
		page.after.reset();
		page.stopped_early = false;
	}
	return page;
}

Result
count_messages(Connection &db, const Part &part, const MessageSelection &selection, int limit)
{
	if (part.source == Source::jobs && selection.ids.empty() && !selection.since && !selection.before)
		return db.run("SELECT * FROM queen.count_jobs($1)", job_arguments(part, selection));
	/* where the limit applies before the tests do, only a complete list gives a count */
	return db.run("SELECT state, CASE WHEN count(*) = count(message_id) AND (count(*) < $1) "
				  "THEN count(*) FILTER (WHERE true $2) END AS count FROM ($3) m GROUP BY state",
				  limit, tests_of(part, selection), source_of(part, selection, {}, limit, most_examined));
}

bool
is_out_of_reach(const Error &error)
{
	return error.sqlstate == "42501" || error.sqlstate == "42704";
}

std::optional<FoundMessage>
find_message(Connection &db, const OptionalText &queue, const std::string &id, const OptionalText &partition)
{
	const MessageSelection selection = {.ids = {id}, .partition = partition, .oldest_first = true};
	std::vector<Part> parts;

	if (!is_uuid(id) && !is_short_id(id))
		throw UsageError("invalid message id \"" + id + "\"",
						 "An id is a UUID, as in the column message_id, or its last 8 digits.");
	if (queue && is_uuid(id) && !may_call(db, "list_jobs", Statement("$1, max_rows => 1", *queue)) &&
		(db.spans_cluster() || may_call(db, "get_job")))
	{
		const Result job =
			db.run("SELECT $1 FROM queen.get_job($2, $3)", columns_of(db, Source::jobs, Shape::native), *queue, id);

		return job.empty() ? std::nullopt : std::optional(FoundMessage{{*queue, Source::jobs}, job, job[0]});
	}
	for (const QueueName &name : queue_names(db, queue))
		std::ranges::copy(parts_of(name, selection), std::back_inserter(parts));
	/* jobs are found by index, and the others by reading */
	std::ranges::stable_sort(parts, {}, &Part::source);
	for (const Part &part : parts)
		try
		{
			if (std::optional<FoundMessage> found = find_in(db, part, selection))
				return found;
		}
		catch (const Error &error)
		{
			if (!is_out_of_reach(error))
				throw;
		}
	return std::nullopt;
}

std::string
whole_job_id(Connection &db, const std::string &queue, const std::string &id)
{
	const MessagePage page = read_messages(db, {queue, Source::jobs}, {.ids = {id}}, Shape::brief, {}, 2, INT32_MAX);

	db.require_all_nodes("a short id");
	if (page.rows.size() != 1)
		throw Error(fmt::format("queue \"{}\" has {} whose id ends in {}", queue,
								page.rows.empty() ? "no job" : "more than one job", id),
					"Give the whole message_id. \"queen search\" finds it by content.");
	return page.rows[0]["message_id"].text();
}

OptionalText
id_at_offset(Connection &db, const std::string &queue, const std::string &partition, std::int64_t offset)
{
	const Result found = run_with_right(
		db, "consumer",
		Statement("SELECT message_id FROM queen.peek($1, $2, $3, 1) WHERE msg_offset = $3", queue, partition, offset));

	return found.empty() ? std::nullopt : found.value().optional();
}

Result
attempts_of(Connection &db, const Row &job)
{
	return db.run("SELECT *, ended_at - started_at AS duration "
				  "FROM jsonb_to_recordset($1::jsonb) a (attempt integer, outcome text, error text, "
				  "started_at timestamptz, ended_at timestamptz, pid integer, application_name text, role_name text)",
				  job["attempt_history"].optional().value_or("[]"));
}

Result
standings_of(Connection &db, const Row &message)
{
	const Statement arguments(
		"WITH m (queue, partition, id, at) AS MATERIALIZED (VALUES ($1::text, $2::text, $3::uuid, $4::bigint))",
		message["queue"].text(), message["partition"].text(), message["message_id"].text(),
		message["msg_offset"].integer());
	const Result size = run_with_right(
		db, "admin", Statement("SELECT max(partitions) FROM queen.list_queue_stats($1)", message["queue"].text()));

	return run_with_right(
		db, "admin",
		Statement(arguments)
			.sql(
				", dead AS MATERIALIZED (SELECT d.* FROM m, queen.search_dead(m.queue, max_rows => 2147483647, dead_ids => "
				"ARRAY(SELECT dead_id FROM queen.find(m.queue, m.id, m.partition) WHERE place = 'dead')) d), "
				"blocked AS MATERIALIZED (SELECT b.* FROM m, queen.list_blocked(m.queue) b "
				"WHERE b.partition = m.partition AND b.reason = 'retry delay') "
				"SELECT g.consumer_group, CASE WHEN d.dead_id IS NOT NULL THEN 'dead' "
				"WHEN p.committed >= m.at THEN 'done' "
				"WHEN p.state = 'blocked' THEN CASE WHEN coalesce(b.msg_offset, p.committed + 1) = m.at "
				"THEN 'retrying' ELSE 'blocked' END WHEN p.state = 'leased' THEN 'leased' "
				"WHEN g.paused OR q.paused THEN 'paused' ELSE 'waiting' END AS state, "
				"CASE WHEN p.committed < m.at THEN m.at - p.committed - 1 END AS ahead, "
				"coalesce(d.attempts, b.attempts) AS attempts, coalesce(d.error, b.error) AS error, "
				"b.blocked_until AS retry_at, d.dead_id FROM m CROSS JOIN queen.describe_queues(m.queue) q CROSS JOIN ")
			.sql(size.value().integer() > few_partitions && !db.spans_cluster()
					 ? Sql("queen.stat_group_states(m.queue)")
					 : Sql("queen.list_groups(m.queue)"))
			.sql(" g CROSS JOIN queen.list_partitions(m.queue, 1, m.partition, g.consumer_group) p "
				 "LEFT JOIN dead d ON d.consumer_group = g.consumer_group "
				 "LEFT JOIN blocked b ON b.consumer_group = g.consumer_group AND p.committed < m.at ORDER BY 1"));
}

} // namespace queen::cli::queries
