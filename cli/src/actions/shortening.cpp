/*
 * shortening.cpp: what a queue will delete once it keeps things for a shorter time. See plan.h.
 */
#include <fmt/format.h>

#include <utility>

#include "actions/plan.h"
#include "output/units.h"
#include "queries/dead_letters.h"

namespace queen::cli
{

namespace
{

/* "now() - age", where off is never. */
Statement
cutoff_of(const std::string &age)
{
	return age == "off" ? Statement("'-infinity'::timestamptz") : Statement("now() - $1::interval", age);
}

/*
 * An item for FROM with a row for each partition. The offsets from first_offset to before "kept" go, and some group has
 * yet to complete those from "unread" on. With an expiry, groups that were active within it keep what they need.
 */
Statement
ranges_to_delete(const Plan &plan, const std::string &age, const OptionalText &expiry)
{
	return Statement(
		"(SELECT partition, first_offset, greatest(unread, first_offset) AS unread, "
		"greatest(first_offset, least(end_offset + 1, needed, (SELECT msg_offset "
		"FROM queen.list_messages($1, 1, p.partition, order_by => 'oldest', since => $2) LIMIT 1))) AS kept, "
		"unread IS NOT NULL AS has_groups FROM queen.list_partitions($1, 2147483647) p "
		"LEFT JOIN (SELECT partition, min(committed + 1) AS unread, "
		"min(committed + 1) FILTER (WHERE coalesce(active_at, created_at) > $3) AS needed "
		"FROM queen.list_groups($1) g, queen.list_partitions($1, 2147483647, consumer_group => g.consumer_group) "
		"GROUP BY partition) c USING (partition) $4 OFFSET 0) ranges",
		plan.queue, cutoff_of(age), expiry ? cutoff_of(*expiry) : Statement("'infinity'"),
		expiry ? Sql("WHERE unread IS NOT NULL") : Sql(""));
}

void
look_at_old_messages(Plan &plan, const Statement &ranges, const std::string &option)
{
	const auto sums = plan.glance(Statement(
		"SELECT sum(kept - first_offset), sum(greatest(kept - unread, 0)) FILTER (WHERE has_groups) FROM $1", ranges));

	plan.touch_counted(sums, "message");
	if (!sums)
		plan.stakes["unread"] = std::nullopt;
	if (plan.count > 0 && option != "retention")
		plan.touches.insert(0, "up to ");
	if (const std::int64_t unread = sums ? (*sums)[0][1].integer() : 0; unread > 0)
		plan.warn("unread." + option, plan.with_margin(unread),
				  fmt::format("A consumer group has yet to complete {} of these messages, and will never get them.",
							  human_count(unread)));
	plan.take_sample([&](std::int64_t max_rows) {
		return Statement(
			"SELECT m.*, "
			"CASE WHEN has_groups AND msg_offset >= unread THEN 'unread' ELSE 'retained' END AS state, "
			"NULL::text AS error FROM $1, queen.peek($2, ranges.partition, CASE WHEN unread < kept "
			"THEN unread ELSE first_offset END, $3) m WHERE first_offset < kept AND msg_offset < kept LIMIT $3",
			ranges, plan.queue, max_rows);
	});
}

void
look_at_old_letters(Plan &plan, const std::string &age)
{
	queries::DeadSelection old(plan.queue,
							   {{"before", plan.connection.run("SELECT $1", cutoff_of(age)).value().text()}});

	plan.touch_counted(
		plan.glance(Statement("SELECT sum(count) FROM ($1) c", old.causes(plan.connection, 1, INT32_MAX))),
		"dead letter");
	plan.take_sample([&](std::int64_t max_rows) {
		return Statement("SELECT *, 'dead' AS state $1", old.page(plan.connection, {}, max_rows));
	});
	old.filters["in_flow"] = "yes";
	if (plan.kind() == "work")
		plan.warn_of_flows(old.page(plan.connection, {}, INT32_MAX), false);
}

void
look_at_old_jobs(Plan &plan, const std::string &age)
{
	const Statement old("FROM queen.list_jobs($1, 'completed, cancelled, expired, replaced', order_by => 'oldest') "
						"WHERE finished_at < $2",
						plan.queue, cutoff_of(age == "off" ? "0" : age));

	plan.touch_counted(plan.glance(Statement("SELECT count(*) $1", old)), "finished job");
	plan.take_sample(
		[&](std::int64_t max_rows) { return Statement("SELECT *, last_error AS error $1 LIMIT $2", old, max_rows); });
}

} // namespace

void
look_at_shortening(Plan &plan, const std::string &option, const std::map<std::string, std::string> &options)
{
	const std::string earlier = std::exchange(plan.touches, "");
	const std::string &age = options.at(option);

	if (option == "dead_retention")
		look_at_old_letters(plan, age);
	else if (option == "keep_finished")
		look_at_old_jobs(plan, age);
	else if (option == "retention")
		look_at_old_messages(plan, ranges_to_delete(plan, age, {}), option);
	else
		look_at_old_messages(
			plan, ranges_to_delete(plan, options.at("completed_retention"), options.at("group_expiry")), option);
	plan.touches += " to delete now";
	plan.stakes[option] = plan.with_margin(plan.count);
	plan.destroys = plan.needs_consent = true;
	if (!earlier.empty())
	{
		plan.touches = earlier + "; " + plan.touches;
		plan.count.reset();
	}
}

} // namespace queen::cli
