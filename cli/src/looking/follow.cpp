/*
 * follow.cpp: printing what is new in a queue. See follow.h.
 */
#include "looking/follow.h"

#include <fmt/format.h>

#include <algorithm>
#include <set>
#include <unordered_map>
#include <utility>

#include "output/terminal.h"
#include "output/units.h"

namespace queen::cli
{

using namespace queries;

namespace
{

constexpr int rows_per_poll = 1000;

/* So many jobs are watched in each state: the next ones of those that wait, and the latest of those that have ended. */
constexpr int watched_jobs = 10'000;
constexpr int watched_ends = 2000;

class LogFollower
{
  public:
	explicit LogFollower(Following following)
		: following_(std::move(following)),
		  printer_(following_.format, {{"_time", Show::whole, Keep::always, "time"},
									   {"partition"},
									   {"msg_offset", Show::whole, Keep::always, "offset"},
									   {"_content", Show::by_type, Keep::always, "message"}})
	{
	}

	bool operator()(Connection &db);

  private:
	Statement call(const Connection &db, Sql function) const;
	Result read_on(Connection &db, const std::string &after) const;
	void print_last(const Result &last, const Result &first_page);

	Following following_;
	RowPrinter printer_;
	OptionalText position_;
	bool has_begun_ = false;
	std::set<std::string> printed_early_;
};

/* A statement that still lacks its last arguments. */
Statement
LogFollower::call(const Connection &db, Sql function) const
{
	Statement statement("SELECT ");

	statement.value(following_.queue).sql("::text AS queue, partition, msg_offset, message_id, ");
	if (following_.format == RowFormat::table)
		statement.sql("to_char(enqueued_at, 'HH24:MI:SS') AS _time, ").sql(content_column);
	else
		statement.sql("message, payload, headers, enqueued_at");
	return statement.sql(", resume_after AS _after FROM ")
		.sql(function)
		.value(following_.queue)
		.named("partition", following_.selection.partition)
		.append(following_.selection.content_arguments(db));
}

Result
LogFollower::read_on(Connection &db, const std::string &after) const
{
	return db.run(call(db, "queen.follow(").named("after", after).named("max_rows", rows_per_poll).sql(")"));
}

/*
 * The last messages were read after the position was taken, so some of them may be ahead of it. If more than a page is
 * ahead, they are left to come in their turn.
 */
void
LogFollower::print_last(const Result &last, const Result &first_page)
{
	std::set<std::string_view> coming;
	std::vector<Row> rows;

	if (first_page.size() > rows_per_poll)
		return;
	for (const Row row : first_page)
		coming.insert(row["message_id"].view());
	for (int i = last.size(); i-- > 0;)
		if (const Cell id = last[i]["message_id"]; !id.is_null() && !coming.contains(id.view()))
		{
			rows.push_back(last[i]);
			printed_early_.insert(id.text());
		}
	printer_.print(last, rows);
}

bool
LogFollower::operator()(Connection &db)
{
	Result last;

	if (!position_)
		position_ = read_on(db, "now")[0]["_after"].text();
	if (!has_begun_ && following_.last > 0)
		last = db.run(call(db, "queen.list_messages(").named("max_rows", following_.last).sql(")"));

	const Result page = read_on(db, *position_);

	if (!std::exchange(has_begun_, true) && following_.last > 0)
		print_last(last, page);
	printer_.print(page, [&](const Row &row) {
		return !row["message_id"].is_null() && printed_early_.erase(row["message_id"].text()) == 0;
	});
	position_ = page[page.size() - 1]["_after"].text();
	return page.size() > rows_per_poll;
}

class JobFollower
{
  public:
	explicit JobFollower(Following following)
		: following_(std::move(following)),
		  printer_(following_.format, {{"message_id"},
									   {"state", Show::state},
									   {"attempts"},
									   {"duration"},
									   {"_content", Show::by_type, Keep::always, "message"},
									   {"_why", Show::by_type, Keep::always, "why"}})
	{
	}

	bool operator()(Connection &db);

  private:
	Result look(Connection &db) const;
	void print(Connection &db, std::vector<std::string> ids);

	Following following_;
	RowPrinter printer_;
	std::unordered_map<std::string, std::string> seen_; /* the stage of each job, by its id */
	bool has_begun_ = false;
	bool has_warned_ = false;
};

std::string
stage_of(const Row &job)
{
	return job["state"].text() + job["attempts"].text();
}

/* The watched jobs without their content, in the order of their last events. */
Result
JobFollower::look(Connection &db) const
{
	const MessageSelection &selection = following_.selection;
	std::vector<std::string> states;

	for (const std::string_view state : message_states)
		if (state != "retained" && selection.has_state(state))
			states.emplace_back(state);
	return db.run(Statement("SELECT message_id, state, attempts, ordinality = ")
					  .value(watched_jobs)
					  .sql(" AS is_cut FROM unnest(")
					  .array(states)
					  .sql("::text[]) s, queen.list_jobs(")
					  .value(following_.queue)
					  .sql(", s")
					  .named("key", selection.key)
					  .named("error", selection.error)
					  .named("priority", selection.priority)
					  .append(selection.content_arguments(db))
					  .sql(", max_rows => CASE WHEN s IN ('scheduled', 'ready', 'running', 'retrying') THEN ")
					  .value(watched_jobs)
					  .sql(" ELSE ")
					  .value(watched_ends)
					  .sql(" END) WITH ORDINALITY j WHERE message_id IS NOT NULL "
						   "ORDER BY greatest(enqueued_at, started_at, finished_at), message_id"));
}

void
JobFollower::print(Connection &db, std::vector<std::string> ids)
{
	MessageSelection selection = following_.selection;
	std::unordered_map<std::string_view, Row> by_id;
	std::vector<Row> rows;

	selection.ids = std::move(ids);

	const MessagePage page =
		read_messages(db, {following_.queue, Source::jobs}, selection,
					  following_.format == RowFormat::table ? Shape::brief : Shape::native, {}, rows_per_poll);

	for (const Row &job : page.rows)
		by_id.emplace(job["message_id"].view(), job);
	for (const std::string &id : selection.ids)
		if (const auto found = by_id.find(id); found != by_id.end())
		{
			rows.push_back(found->second);
			seen_[id] = stage_of(found->second);
		}
	printer_.print(page.result, rows);
}

bool
JobFollower::operator()(Connection &db)
{
	const Result jobs = look(db);
	std::unordered_map<std::string, std::string> unchanged;
	std::vector<std::string> changed;
	int left = jobs.size();

	for (const Row job : jobs)
	{
		const std::string id = job["message_id"].text();
		const auto before = seen_.find(id);

		if (has_begun_ ? before != seen_.end() && before->second == stage_of(job) : left-- > following_.last)
			unchanged[id] = stage_of(job);
		else
			changed.push_back(id);
		if (job["is_cut"].boolean() && !std::exchange(has_warned_, true))
			note(fmt::format("Only the next {} {} jobs are watched; later ones appear as they move up.",
							 human_count(watched_jobs), job["state"].view()));
	}
	seen_ = std::move(unchanged);
	has_begun_ = true;
	/* print notes what it has shown, so the rest is still new after a lost connection */
	for (auto from = changed.begin(); from != changed.end();)
	{
		const auto to = from + std::min<std::ptrdiff_t>(rows_per_poll, changed.end() - from);

		print(db, {std::exchange(from, to), to});
	}
	return false;
}

} // namespace

Follower
follow_log(Following following)
{
	return LogFollower(std::move(following));
}

Follower
follow_jobs(Following following)
{
	return JobFollower(std::move(following));
}

} // namespace queen::cli
