/*
 * dead_letters.cpp: selecting, grouping and reading the dead letters of a queue. See dead_letters.h.
 */
#include "queries/dead_letters.h"

#include <algorithm>

#include "queries/managed_queues.h"
#include "queries/messages.h"

namespace queen::cli::queries
{

namespace
{

struct Filter
{
	const char *parameter;
	Sql argument;
	Sql condition; /* in version 1.1; the value and a parenthesis follow */
};

constexpr Filter known_filters[] = {
	{"cause", "cause", "(cause = "},
	{"error", "error", "0 < strpos(error, "},
	{"group", "consumer_group", "(consumer_group = "},
	{"partition", "partition", "(partition = "},
	{"key", "key", "(headers ->> 'queen_key' = "},
	{"since", "since", "(dead_at >= "},
	{"before", "before", "(dead_at < "},
};

constexpr std::string_view filters_of_content[] = {"containing", "headers", "matching", "search", "type"};

} // namespace

DeadSelection::DeadSelection(std::string queue_name, const std::map<std::string, std::string> &parameters)
	: queue(std::move(queue_name))
{
	for (const auto &[name, value] : parameters)
		if (std::ranges::count(known_filters, name, &Filter::parameter) + std::ranges::count(filters_of_content, name) >
			0)
		{
			if (value.empty())
				throw UsageError("\"" + name + "\" must not be empty");
			filters.emplace(name, value);
		}
}

Statement
DeadSelection::arguments(const Connection &connection) const
{
	Statement list = Statement().value(queue);

	for (const Filter &filter : known_filters)
		if (filters.contains(filter.parameter))
			list.named(filter.argument, filters.at(filter.parameter));
	return list.append(content_selection(connection, filters).content_arguments(connection));
}

Statement
DeadSelection::listed(const Connection &connection, const OptionalText &after, std::int64_t examined) const
{
	const MessageSelection content = content_selection(connection, filters);
	Statement from =
		Statement("FROM (SELECT *, coalesce(nullif(split_part(error, E'\\n', 1), ''), '(no error)') AS cause, "
				  "dead_id::text AS resume_after FROM queen.list_dead(")
			.value(queue)
			.named("after_id", after)
			.named("max_rows", examined)
			.sql(")) d WHERE true");

	for (const Filter &filter : known_filters)
		if (filters.contains(filter.parameter))
			from.sql(" AND ").sql(filter.condition).value(filters.at(filter.parameter)).sql(")");
	if (content.type)
		connection.require_1_3("selecting by type");
	if (content.containing)
		from.sql(" AND message @> ").value(*content.containing);
	if (content.headers)
		from.sql(" AND headers @> ").value(*content.headers);
	if (content.matching)
		from.sql(" AND message @@ ").value(*content.matching).sql("::jsonpath");
	return from;
}

Statement
DeadSelection::causes(const Connection &connection, std::int64_t max_rows, std::int64_t max_examined) const
{
	if (connection.is_before_1_2())
		return Statement("SELECT CASE WHEN place <= ")
			.value(max_rows)
			.sql(" THEN cause END AS cause, sum(count)::bigint AS count, min(first) AS first_dead_at, "
				 "max(last) AS last_dead_at, max(dead_id) AS example_dead_id, max(error) AS example_error "
				 "FROM (SELECT cause, count(*), min(dead_at) AS first, max(dead_at) AS last, max(dead_id) AS dead_id, "
				 "max(error) AS error, row_number() OVER (ORDER BY count(*) DESC, cause) AS place ")
			.append(listed(connection))
			.sql(" GROUP BY cause) c GROUP BY 1 ORDER BY min(place)");
	return Statement("SELECT cause, count, first_dead_at, last_dead_at, example_dead_id, example_error "
					 "FROM queen.list_dead_causes(")
		.append(arguments(connection))
		.named("max_rows", max_rows)
		.named("max_examined", max_examined)
		.sql(")");
}

Statement
DeadSelection::page(const Connection &connection, const OptionalText &after, std::int64_t max_rows) const
{
	if (connection.is_before_1_2())
		return listed(connection, after, filters.empty() ? max_rows : most_listed_dead).sql(" LIMIT ").value(max_rows);
	return Statement("FROM queen.search_dead(")
		.append(arguments(connection))
		.named("after", after)
		.named("max_rows", max_rows)
		.sql(")");
}

void
DeadSelection::read(Connection &connection, const std::function<bool(const Result &, std::vector<Row>)> &take,
					bool is_brief) const
{
	Pager pager;

	for (OptionalText after;;)
	{
		const int asked = pager.rows;
		const Result found = pager.run(
			connection,
			Statement("SELECT ")
				.value(queue)
				.sql(
					"::text AS queue, dead_id, message_id, consumer_group, partition, msg_offset, timer_key, priority, attempts, "
					"enqueued_at, dead_at, cause, error, ")
				.append(is_brief ? brief_content(connection)
								 : Statement("message, payload, headers, ").append(full_content(connection)))
				.sql(", resume_after AS _after ")
				.append(page(connection, after, asked)));
		std::vector<Row> letters;

		for (const Row row : found)
			if (!row["dead_id"].is_null())
				letters.push_back(row);
		if (!take(found, letters) || (!pager.was_cut && found.size() < asked && found.size() == std::ssize(letters)))
			return;
		after = found[found.size() - 1]["_after"].text();
	}
}

bool
DeadSelection::fits(std::string_view kind) const
{
	return kind == "work" ? !filters.contains("group") && !filters.contains("partition") : !filters.contains("key");
}

Result
queues_with_dead_letters(Connection &connection)
{
	return over_managed_queues(connection, [](Sql queues) {
		return Statement("SELECT queue, kind FROM ")
			.sql(queues)
			.sql(
				" WHERE EXISTS (SELECT FROM queen.list_dead(queue, max_rows => 1)) ORDER BY dead DESC NULLS LAST, queue");
	});
}

bool
is_dead_id(const std::string &id)
{
	/* a uuid without hyphens has 32 digits */
	return id.size() < 19 && id.find_first_not_of("0123456789") == std::string::npos;
}

Statement
dead_letters_by_id(const std::string &queue, const std::vector<std::string> &ids)
{
	std::vector<std::string> dead_ids;
	std::vector<std::string> message_ids;

	for (const std::string &id : ids)
		(is_dead_id(id) ? dead_ids : message_ids).push_back(id);
	return Statement("FROM (SELECT d.* FROM (SELECT unnest(")
		.array(dead_ids)
		.sql("::bigint[]) UNION SELECT f.dead_id FROM unnest(")
		.array(message_ids)
		.sql("::uuid[]) m, queen.find(")
		.value(queue)
		.sql(", m) f WHERE f.place = 'dead') wanted (id), queen.list_dead(")
		.value(queue)
		.sql(", after_id => greatest(id - 1, 0), max_rows => 1) d WHERE d.dead_id = id ORDER BY id) d");
}

} // namespace queen::cli::queries
