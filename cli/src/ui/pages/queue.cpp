/*
 * queue.cpp: the page of one queue, of either kind.
 *
 * It must cost the same with any number of queues, jobs and partitions. Only where there are no statistics does it count,
 * and only the list of workers reads leases.
 */
#include <fmt/format.h>

#include <algorithm>

#include "output/shell.h"
#include "output/units.h"
#include "output/values.h"
#include "ui/figures.h"
#include "ui/findings.h"
#include "ui/history.h"
#include "ui/type_figures.h"
#include "ui/worker_tables.h"

namespace queen::cli::ui
{

namespace
{

constexpr int listed_rows = 20;
constexpr int listed_types = 10;
constexpr int most_rows = 1000;

/* With more partitions times groups, queen.list_blocked returns only the worst of each group. */
constexpr int fully_searched = 1000;

class QueuePage
{
  public:
	QueuePage(Request &request, const Queues &found)
		: request_(request), db_(request.db()), queue_(found.rows[0]), name_(queue_["queue"].text()),
		  is_log_(queue_["kind"].view() == "log"), has_statistics_(!found.handicap)
	{
	}

	Data data(const Period &period);

  private:
	void count_now(Data &data);
	void add_history(Data &part, const Period &period);
	void add_groups(Data &part);
	void add_blocked(Data &part);
	void add_limits(Data &part);
	void add_key_limits(Data &part);
	void add_workers(Data &part);
	void add_types(Data &part);
	void add_options(Data &part);

	int rows_of(const char *list) const;
	void add_rows(Data &part, const char *list, const Result &rows, const std::function<Data(Row)> &convert) const;

	Request &request_;
	Connection &db_;
	const Row queue_;
	const std::string name_;
	const bool is_log_;
	const bool has_statistics_;
};

/* A list is short unless the address has all=LIST. */
int
QueuePage::rows_of(const char *list) const
{
	return request_.text("all") == list ? most_rows : listed_rows;
}

void
QueuePage::add_rows(Data &part, const char *list, const Result &rows, const std::function<Data(Row)> &convert) const
{
	const int limit = rows_of(list);

	for (int at = 0; at < std::min(rows.size(), limit); at++)
		part["rows"].add(convert(rows[at]));
	part["has_rows"] = !rows.empty();
	part["is_empty"] = rows.empty();
	if (rows.size() > limit)
		part["cut"] = {{"shown", human_count(limit)},
					   {"all_url", limit == most_rows ? "" : request_.url.with("all", list).text() + "#" + list}};
}

/* For a work queue that is new, or on a server that collects no statistics. */
void
QueuePage::count_now(Data &data)
{
	const Result counts =
		db_.run("SELECT * FROM queen.count_jobs($1, 'ready, running, scheduled, retrying, dead, waiting')", name_);

	for (const Row row : counts)
		if (row["state"].view() == "waiting")
			data["waiting"] = waiting_counter(name_, row["count"].integer());
		else
			data[row["state"].text()]["count"] = count_of(row["count"]);
}

void
QueuePage::add_history(Data &part, const Period &period)
{
	const OptionalText group = request_.text("group");

	add_periods(part, request_, period);
	if (group)
		part["of_group"] = {{"group", group}, {"url", request_.url.with("group", std::nullopt)}};
	add_charts(part, history_of(db_, period, name_, group), period);
}

void
QueuePage::add_groups(Data &part)
{
	const Result groups =
		!queue_["collected_at"].is_null()
			? queries::groups_of(db_, name_, rows_of("groups") + 1)
			: db_.run("SELECT consumer_group, paused, lag AS ready, NULL AS in_flight, NULL AS blocked, "
					  "NULL AS completed, NULL AS consumers, NULL AS unused, "
					  "extract(epoch FROM now() - oldest_at) AS oldest_ready_age FROM queen.list_groups($1) ORDER BY 1",
					  name_);

	add_rows(part, "groups", groups, [&](Row row) -> Data {
		const std::string group = row["consumer_group"].text();
		const bool is_paused = row["paused"].boolean();
		const Data toggle = request_.action(is_paused ? "resume" : "pause", {{"queue", name_}, {"group", group}});

		return {{"group", group},
				{"charts_url", request_.url.with("group", group).text() + "#charts"},
				{"is_paused", is_paused},
				{"is_unused", row["unused"].boolean()},
				{"is_unattended", row["ready"].integer() > 0 && row["consumers"].view() == "0"},
				{"lag", human_count(row["ready"].integer() + row["in_flight"].integer() + row["blocked"].integer())},
				{"in_flight", count_of(row["in_flight"])},
				{"blocked_messages", count_of(row["blocked"])},
				{"oldest", age_of(row["oldest_ready_age"])},
				{"completed", count_of(row["completed"])},
				{"workers", count_of(row["consumers"])},
				{"move", request_.action("move-group", {{"queue", name_}, {"group", group}})},
				/* While the queue is paused, the statistics do not tell whether the group is. */
				{"toggle", queue_["paused"].boolean() ? Data() : toggle}};
	});
}

void
QueuePage::add_blocked(Data &part)
{
	const Result blocked = queries::blocked_of(db_, name_, rows_of("blocked") + 1);

	part["is_sample"] = queue_["partitions"].integer() * queue_["consumer_groups"].integer() > fully_searched;
	add_rows(part, "blocked", blocked, [&](Row row) -> Data {
		const OptionalText partition = row["partition"].optional();
		const OptionalText group = row["consumer_group"].optional();
		const bool can_skip = row["reason"].view() == "retry delay";

		return {{"partition", partition},
				{"url",
				 can_skip ? Url("/message",
								{{"queue", name_}, {"partition", partition}, {"offset", row["msg_offset"].optional()}})
						  : Url("/messages", {{"queue", name_}, {"partition", partition}})},
				{"group", group},
				{"offset", row["msg_offset"]},
				{"reason", row["reason"]},
				{"xid", row["blocking_xid"]},
				{"attempts", row["attempts"]},
				{"error", row["error"]},
				{"until", time_of(row["blocked_until"])},
				{"retry", can_skip ? request_.action("retry-blocked", {{"queue", name_}, {"group", group}}) : Data()},
				{"skip", can_skip ? request_.action("skip", {{"queue", name_},
															 {"group", group},
															 {"partition", partition},
															 {"offset", row["msg_offset"].optional()}})
								  : Data()}};
	});
}

void
QueuePage::add_limits(Data &part)
{
	add_rows(part, "limits", queries::limits_of(db_, name_, rows_of("limits") + 1), [&](Row row) -> Data {
		const OptionalText key = row["key"].optional();

		return {{"key", key},
				{"group", row["consumer_group"]},
				{"url", Url("/messages", {{"queue", name_}, {"key", key}})},
				{"at_limit", row["at_limit"]},
				{"in_flight", count_of(row["in_flight"])},
				{"delivered", count_of(row["delivered"])},
				{"since", time_of(row["waiting_since"])},
				{"change", key ? request_.action("limit", {{"queue", name_}, {"key", key}}) : Data()}};
	});
}

void
QueuePage::add_key_limits(Data &part)
{
	const Result keys =
		db_.run("SELECT key, (SELECT string_agg(o.key || ' ' || o.value, ', ') "
				"FROM jsonb_each_text(options) o) AS limits FROM queen.list_key_limits($1, max_rows => $2)",
				name_, rows_of("own-limits") + 1);

	add_rows(part, "own-limits", keys, [&](Row row) -> Data {
		return {{"key", row["key"]},
				{"own_limits", row["limits"]},
				{"change", request_.action("limit", {{"queue", name_}, {"key", row["key"].text()}})}};
	});
}

void
QueuePage::add_workers(Data &part)
{
	part["is_unknown"] = queue_["consumers"].is_null();
	part["details_url"] = Url("/workers", {{"queue", name_}});
	add_worker_tables(part, request_, name_, listed_rows);
}

void
QueuePage::add_types(Data &part)
{
	part["list_url"] = Url("/types", {{"queue", name_}});
	add_type_table(part, db_, {.queue = name_, .max_rows = listed_types});
}

void
QueuePage::add_options(Data &part)
{
	const Result options =
		db_.run("SELECT o.key, o.value #>> '{}' AS value, nullif(o.source, 'server') AS source "
				R"(FROM queen.describe_queues($1) q, queen.list_options(q.queue) o (key) ORDER BY o.key COLLATE "C")",
				name_);

	for (const Row row : options)
	{
		const std::string_view value = row["value"].view();
		const bool is_time = value.size() >= 8 && value[2] == ':' && value[5] == ':';

		part["rows"].add({{"option", row["key"]},
						  {"value", is_time ? human_duration(seconds_of(value)) : std::string(value)},
						  {"source", row["source"]},
						  {"is_off", value == "off" || value == "false"},
						  {"change", request_.action("configure", {{"queue", name_}, {"option", row["key"].text()}})}});
	}
}

Data
QueuePage::data(const Period &period)
{
	Data data = queue_figures(queue_);
	const auto part = [&](const char *name, void (QueuePage::*fill)(Data &)) {
		request_.part(data[name], [&](Data &into) { (this->*fill)(into); });
	};
	const Url messages("/messages", {{"queue", name_}});

	for (const char *command : {"tail", "send", "export"})
		data["command"][command] = shell_command(command, {name_});
	/* The "--" that guards such a name would begin the program. */
	if (!name_.starts_with('-'))
		data["command"]["work"] = shell_command("work", {name_});
	data["is_outdated"] = is_outdated(request_, queue_["collected_at"]);
	data["messages_url"] = messages;
	data["completed_url"] = is_log_ ? messages : messages.with("state", "completed");
	data["toggle"] = request_.action(queue_["paused"].boolean() ? "resume" : "pause", {{"queue", name_}});
	data["blocked_messages"] = count_of(queue_["blocked"]);
	data["stored"] = count_of(queue_["messages"]);
	data["partitions"] = queue_["partitions"].is_null() ? "" : counted(queue_["partitions"].integer(), "partition");

	if (!is_log_ && queue_["collected_at"].is_null())
		request_.part(data["counting"], [&](Data &) { count_now(data); });
	else if (has_statistics_ && may_have_waiting(queue_))
		data["waiting"] = waiting_counter(name_, queries::count_waiting(db_, name_));
	if (is_log_ && has_statistics_)
	{
		part("groups", &QueuePage::add_groups);
		part("blocked", &QueuePage::add_blocked);
	}
	part("options", &QueuePage::add_options);
	if (!has_statistics_)
		return data;

	request_.part(data["attention"], [&](Data &into) { add_findings(into, request_, name_); });
	request_.part(data["history"], [&](Data &into) { add_history(into, period); });
	if (!is_log_)
		part("types", &QueuePage::add_types);
	part("sessions", &QueuePage::add_workers);
	part("limits", &QueuePage::add_limits);
	if (!is_log_)
	{
		part("key_limits", &QueuePage::add_key_limits);
		data["limit_key"] = request_.action("limit", {{"queue", name_}});
	}
	return data;
}

Response
queue_page(Request &request)
{
	const std::string name = request.required("name");
	const Period &period = chosen_period(request);
	const Queues found = find_queues(request.db(), {.queue = name, .max_rows = 1});

	if (found.rows.empty())
		throw NotFound(fmt::format("queue \"{}\" does not exist", name),
					   "It may have been dropped, belong to another tenant, or be closed to this role.");

	Data data = QueuePage(request, found).data(period);

	data["handicap"] = found.handicap ? Data{{"problem", *found.handicap}} : Data();
	return Response::page("queue", name, data);
}

const PageEntry queue_entry({.path = "/queue", .get = queue_page, .under = "/queues"});

} // namespace

} // namespace queen::cli::ui
