/*
 * worker_tables.cpp: the workers of all queues or of one. See worker_tables.h.
 */
#include "ui/worker_tables.h"

#include "base/text.h"
#include "output/units.h"
#include "queries/search.h"
#include "queries/waits.h"
#include "ui/figures.h"

namespace queen::cli::ui
{

namespace
{

constexpr int most_workers = 5000;

/* A process has a row on each node of a cluster. Those in trouble come first. "sessions" has NODE:PID. */
Result
find_processes(Connection &db, const OptionalText &queue)
{
	Statement query("WITH w AS (SELECT *");

	query.sql(db.spans_cluster() ? Sql(" FROM queen_cluster") : Sql(", NULL AS node FROM queen"));
	query.sql(".pg_stat_queen_app_workers WHERE tenant = ").sql(queries::own_tenant);
	/* a long list of queues is cut, but the sessions tell */
	if (queue)
		query.sql(" AND (")
			.value(*queue)
			.sql(" = ANY (queues) OR backend_pids && ARRAY(SELECT pid FROM (")
			.append(queries::select_workers(db, queue))
			.sql(") c))");
	return db.run(query.sql(
		") SELECT * FROM (SELECT worker, max(name) AS name, max(host) AS host, max(pid) AS pid, max(library) AS library, "
		"max(version) AS version, max(role_name) AS role_name, (max(queues))[:5] AS queues, max(queue_count) AS queue_count, "
		"(array_agg(state ORDER BY array_position('{stopping,working,idle,silent,gone}', state)))[1] AS state, "
		"max(slots) AS slots, sum(held) AS held, min(held_since) AS held_since, bool_or(pooled) AS pooled, "
		"min(started_at) AS started_at, max(last_call) AS last_call FROM w GROUP BY 1) p "
		"LEFT JOIN (SELECT worker, array_agg(concat(node, ':', b)) AS sessions FROM w, unnest(backend_pids) b "
		"GROUP BY 1) s USING (worker) "
		"LEFT JOIN (SELECT worker, (array_agg(queue ORDER BY message_id))[:3] AS job_queues, "
		"(array_agg(message_id ORDER BY message_id))[:3] AS job_ids "
		"FROM w, jsonb_to_recordset(holds) h (queue text, message_id uuid) WHERE message_id IS NOT NULL "
		"GROUP BY 1) j USING (worker) ORDER BY state NOT IN ('silent', 'gone'), host, pid, worker"));
}

Result
find_other_sessions(Connection &db, const OptionalText &queue, const std::vector<OptionalText> &known, int max_rows)
{
	return db.run(
		Statement(
			"SELECT node, pid, max(application_name) AS application_name, max(role) AS role, max(state) AS state, "
			"sum(held) AS held, sum(taken) AS taken, max(last_take) AS last_take, "
			"(array_agg(DISTINCT queue))[:5] AS queues, count(DISTINCT queue) AS queue_count, ")
			.append(db.left("string_agg(DISTINCT consumer_group, ', ')", 200))
			.sql(" AS groups FROM (SELECT *")
			.sql(db.spans_cluster() ? Sql(" FROM (") : Sql(", NULL AS node FROM ("))
			.append(queries::select_workers(db, queue))
			.sql(") c) c WHERE concat(node, ':', pid) <> ALL (")
			.array(known)
			.sql(
				"::text[]) GROUP BY node, pid, CASE WHEN pid IS NULL THEN state END ORDER BY 3 NULLS FIRST, 1, 2 LIMIT ")
			.value(max_rows));
}

std::vector<OptionalText>
elements_of(const Cell &array)
{
	return array.is_null() ? std::vector<OptionalText>() : array.elements();
}

/* What a process and a session have in common, and these columns as they are. */
Data
worker_row(Row row, std::initializer_list<const char *> columns)
{
	const std::vector<OptionalText> queues = elements_of(row["queues"]);
	const std::int64_t more = row["queue_count"].integer() - std::ssize(queues);
	Data data = {{"pid", row["pid"]},
				 {"state", row["state"]},
				 {"held", count_of(row["held"])},
				 {"more_queues", more > 0 ? human_count(more) : ""}};

	for (const char *column : columns)
		data[column] = row[column];
	for (const OptionalText &queue : queues)
		data["queues"].add({{"queue", queue}, {"url", Url("/queue", {{"name", queue}})}});
	return data;
}

/* By id, for the jobs that the first processes show. It stays empty for a role that may not read them. */
std::map<OptionalText, Data>
progress_of_held(Request &request, const Result &processes, int max_rows)
{
	std::vector<OptionalText> queues;
	std::vector<OptionalText> ids;
	std::map<OptionalText, Data> lines;
	Data ignored;

	for (int at = 0; at < std::min(processes.size(), max_rows); at++)
	{
		std::ranges::copy(elements_of(processes[at]["job_queues"]), std::back_inserter(queues));
		std::ranges::copy(elements_of(processes[at]["job_ids"]), std::back_inserter(ids));
	}
	request.part(ignored, [&](Data &) {
		for (const Row job : request.db().run(Statement("SELECT id, ")
												  .append(queries::running_progress())
												  .sql(" AS progress FROM unnest(")
												  .array(queues)
												  .sql("::text[], ")
												  .array(ids)
												  .sql("::uuid[]) h (name, id), queen.get_job(name, id)")))
			lines[job["id"].text()] = progress_line(request, job["progress"]);
	});
	return lines;
}

Data
process_row(Row row, std::map<OptionalText, Data> &progress)
{
	const std::vector<OptionalText> queues = elements_of(row["job_queues"]);
	const std::vector<OptionalText> ids = elements_of(row["job_ids"]);
	Data data = worker_row(row, {"name", "host", "library", "version", "role_name", "slots", "pooled"});

	for (const char *column : {"held_since", "started_at", "last_call"})
		data[column] = time_of(row[column]);
	for (size_t at = 0; at < ids.size(); at++)
		data["jobs"].add({{"short_id", queries::short_id(ids[at].value_or(""))},
						  {"reported", progress[ids[at]]},
						  {"url", Url("/message", {{"queue", queues[at]}, {"id", ids[at]}})}});
	return data;
}

Data
handler_row(Row row)
{
	Data data = {{"url", Url("/queue", {{"name", row["queue"].text()}})},
				 {"node", row["_node"]},
				 {"process_count", row["_processes"]},
				 {"running_since", time_of(row["running_since"])}};

	for (const char *column : {"handler", "queue", "consumer_group", "role_name", "state", "wait_reason"})
		data[column] = row[column];
	for (const OptionalText &pid : elements_of(row["pids"]))
		data["pids"].add({{"pid", pid}});
	return data;
}

} // namespace

Data
progress_line(const Request &request, const Cell &progress)
{
	const std::vector<OptionalText> parts = elements_of(progress);

	if (parts.empty())
		return {};
	return without_blanks(parts[0].value_or("") + " " + (request.mask.is_on() ? "" : parts[1].value_or("")));
}

void
add_worker_tables(Data &part, Request &request, const OptionalText &queue, int max_rows)
{
	Connection &db = request.db();
	const int limit = request.text("all") == "workers" ? most_workers : max_rows;
	const Result processes = find_processes(db, queue);
	const std::optional<Result> handlers = queries::visible_handlers(db, queue);
	const int handler_count = handlers ? handlers->size() : 0;
	std::map<OptionalText, Data> progress = progress_of_held(request, processes, limit);
	std::vector<OptionalText> known;

	for (int at = 0; at < handler_count; at++)
	{
		const Row row = (*handlers)[at];

		for (const OptionalText &pid : elements_of(row["pids"]))
			known.emplace_back(row["_node"].text() + ":" + pid.value_or(""));
		if (at < limit)
			part["handlers"]["rows"].add(handler_row(row));
	}
	for (int at = 0; at < processes.size(); at++)
	{
		std::ranges::copy(elements_of(processes[at]["sessions"]), std::back_inserter(known));
		if (at < limit)
			part["processes"]["rows"].add(process_row(processes[at], progress));
	}

	const Result sessions = find_other_sessions(db, queue, known, limit + 1);

	for (int at = 0; at < std::min(sessions.size(), limit); at++)
	{
		Data &row =
			part["others"]["rows"].add(worker_row(sessions[at], {"application_name", "role", "node", "groups"}));

		row["taken"] = count_of(sessions[at]["taken"]);
		row["last_take"] = time_of(sessions[at]["last_take"]);
	}
	part["is_empty"] = processes.empty() && sessions.empty() && handler_count == 0;
	part["hides_handlers"] = !handlers;
	if (std::max({processes.size(), handler_count, sessions.size()}) > limit)
		part["cut"] = {
			{"shown", human_count(limit)},
			{"all_url", limit == most_workers ? "" : request.url.with("all", "workers").text() + "#workers"}};
}

} // namespace queen::cli::ui
