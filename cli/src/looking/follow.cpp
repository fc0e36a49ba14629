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

/* Of a list of the last messages: where a page begins, and its size. */
using PagePlace = std::pair<OptionalText, int>;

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
									   {"type", Show::by_type, Keep::if_used},
									   {"_arguments", Show::by_type, Keep::always, "message"}})
	{
	}

	bool operator()(Connection &db);

  private:
	Statement call(const Connection &db, Sql function) const;
	Statement read_on(const Connection &db, const std::string &after) const;
	Statement read_back(const Connection &db, const PagePlace &place) const;
	Result find_last(Connection &db, std::vector<PagePlace> &older) const;
	bool is_new_event(const Row &row);
	void print_last(const Result &last, const Result &first_page);

	Following following_;
	RowPrinter printer_;
	Pager pager_ = {rows_per_poll, rows_per_poll};
	OptionalText position_;
	bool has_begun_ = false;
	std::set<std::string> printed_early_;
	std::set<std::string> printed_; /* the latest ids, which begin with their time */
};

/* A statement that still lacks its last arguments. */
Statement
LogFollower::call(const Connection &db, Sql function) const
{
	Statement statement("SELECT ");

	statement.sql("$1::text AS queue, partition, msg_offset, message_id, ", following_.queue);
	if (following_.format == RowFormat::table)
		statement.sql("to_char(enqueued_at, 'HH24:MI:SS') AS _time, $1", brief_content(db));
	else
		statement.sql("message, payload, headers, enqueued_at, $1", full_content());
	statement.sql(", CASE WHEN headers #>> '{queen_redriven,new_message_id}' = message_id::text "
				  "THEN headers #>> '{queen_redriven,first_message_id}' END AS _original");
	return statement.sql(", resume_after AS _after FROM queen.$1($2, partition => $3$4", function, following_.queue,
						 following_.selection.partition, following_.selection.content_arguments());
}

Statement
LogFollower::read_on(const Connection &db, const std::string &after) const
{
	return call(db, "follow").named("after", after).named("max_rows", pager_.rows).sql(")");
}

Statement
LogFollower::read_back(const Connection &db, const PagePlace &place) const
{
	return call(db, "list_messages").named("after", place.first).named("max_rows", place.second).sql(")");
}

/* Returns the newest page of the last messages. The older ones are printed first, and have to be read again. */
Result
LogFollower::find_last(Connection &db, std::vector<PagePlace> &older) const
{
	Pager pager;
	OptionalText after;
	Result newest;

	for (int left = following_.last; left > 0;)
	{
		const int asked = std::min(left, pager.rows);
		const Result page = pager.run(db, read_back(db, {after, asked}));
		const bool stopped_early = !page.empty() && page[page.size() - 1]["message_id"].is_null();

		if (!after)
			newest = page;
		else if (!page.empty())
			older.emplace_back(after, page.size());
		if (stopped_early)
			note("The search for earlier messages stopped before the end; \"queen ls\" searches all.");
		if (stopped_early || (page.size() < asked && !pager.was_cut))
			break;
		left -= page.size();
		after = page[page.size() - 1]["_after"].text();
	}
	return newest;
}

/* The copy of a retried dead letter is not, if its original was printed. */
bool
LogFollower::is_new_event(const Row &row)
{
	constexpr std::size_t remembered = 100'000;
	const Cell original = row["_original"];
	const bool is_new = printed_.insert((original.is_null() ? row["message_id"] : original).text()).second;

	if (printed_.size() > remembered)
		printed_.erase(printed_.begin());
	return is_new || original.is_null();
}

/* The last messages were read after the position was taken, so some of them may be ahead of it. */
void
LogFollower::print_last(const Result &last, const Result &first_page)
{
	std::set<std::string_view> coming;
	std::vector<Row> rows;

	for (const Row row : first_page)
		coming.insert(row["message_id"].view());
	for (int i = last.size(); i-- > 0;)
		if (const Cell id = last[i]["message_id"]; !id.is_null() && !coming.contains(id.view()) &&
												   printed_early_.insert(id.text()).second && is_new_event(last[i]))
			rows.push_back(last[i]);
	printer_.print(last, rows);
}

bool
LogFollower::operator()(Connection &db)
{
	std::vector<PagePlace> older;

	if (!position_)
		position_ = db.run(read_on(db, "now"))[0]["_after"].text();

	const Result last = has_begun_ ? Result() : find_last(db, older);
	const int asked = pager_.rows;
	const Result page = pager_.run(db, read_on(db, *position_), asked == 1 ? INT32_MAX : 1);

	/* only the last row has the new position, so ask again for fewer */
	if (pager_.was_cut)
		return true;
	/* if more than a page is ahead, the last messages are left to come in their turn */
	if (!last.empty() && page.size() <= asked)
	{
		for (; !older.empty(); older.pop_back())
			print_last(db.run(read_back(db, older.back())), page);
		print_last(last, page);
	}
	has_begun_ = true;
	printer_.print(page, [&](const Row &row) {
		return !row["message_id"].is_null() && printed_early_.erase(row["message_id"].text()) == 0 && is_new_event(row);
	});
	position_ = page[page.size() - 1]["_after"].text();
	return page.size() > asked;
}

class JobFollower
{
  public:
	explicit JobFollower(Following following)
		: following_(std::move(following)),
		  printer_(following_.format, {{"type", Show::by_type, Keep::if_used},
									   {"_arguments", Show::by_type, Keep::always, "arguments"},
									   {"state", Show::state},
									   {"message_id", Show::id},
									   {"attempts"},
									   {"duration"},
									   {"_why", Show::error, Keep::always, "why"}})
	{
	}

	bool operator()(Connection &db);

  private:
	Result look(Connection &db) const;
	bool print(Connection &db, std::vector<std::string> ids);

	Following following_;
	RowPrinter printer_;
	Pager pager_;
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
	return db.run("SELECT message_id, state, attempts, ordinality = $1 AS is_cut "
				  "FROM unnest($2::text[]) s, queen.list_jobs($3, s, key => $4, priority => $5$6, max_rows => "
				  "CASE WHEN s IN ('scheduled', 'ready', 'running', 'retrying', 'waiting') "
				  "THEN $1 ELSE $7 END) WITH ORDINALITY j "
				  "ORDER BY greatest(enqueued_at, started_at, finished_at) NULLS FIRST, message_id",
				  watched_jobs, states, following_.queue, selection.key, selection.priority,
				  selection.content_arguments(), watched_ends);
}

/* Returns false, and prints nothing, if so many do not fit into a page. */
bool
JobFollower::print(Connection &db, std::vector<std::string> ids)
{
	MessageSelection selection = following_.selection;
	std::unordered_map<std::string_view, Row> by_id;
	std::vector<Row> rows;

	selection.ids = std::move(ids);

	const MessagePage page = read_messages(db, {following_.queue, Source::jobs}, selection,
										   following_.format == RowFormat::table ? Shape::brief : Shape::native, {},
										   pager_.rows, most_examined, &pager_);

	if (pager_.was_cut)
		return false;
	for (const Row &job : page.rows)
		by_id.emplace(job["message_id"].view(), job);
	for (const std::string &id : selection.ids)
		if (const auto found = by_id.find(id); found != by_id.end())
		{
			rows.push_back(found->second);
			seen_[id] = stage_of(found->second);
		}
	printer_.print(page.result, rows);
	return true;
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

		if (id.empty())
		{
			if (!std::exchange(has_warned_, true))
				note(fmt::format("Only the first {} jobs of each state are searched.", human_count(most_examined)));
			left--;
			continue;
		}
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
		const auto to = from + std::min<std::ptrdiff_t>(pager_.rows, changed.end() - from);

		if (print(db, {from, to}))
			from = to;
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
