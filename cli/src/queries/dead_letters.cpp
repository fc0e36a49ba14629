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
};

constexpr Filter known_filters[] = {
	{"cause", "cause"}, {"group", "consumer_group"}, {"partition", "partition"},
	{"key", "key"},		{"since", "since"},			 {"before", "before"},
};

constexpr std::string_view filters_of_content[] = {"containing", "headers", "matching", "search",
												   "type",		 "error",	"in_flow"};

} // namespace

DeadSelection::DeadSelection(std::string queue_name, const std::map<std::string, std::string> &parameters)
	: queue(std::move(queue_name)), any_case(parameters.contains("any_case") && parameters.at("any_case") == "yes")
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
	MessageSelection content = content_selection(connection, filters);

	for (const Filter &filter : known_filters)
		if (filters.contains(filter.parameter))
			list.named(filter.argument, filters.at(filter.parameter));
	content.any_case = any_case;
	return list.append(content.content_arguments());
}

Statement
DeadSelection::causes(const Connection &connection, std::int64_t max_rows, std::int64_t max_examined) const
{
	return Statement("SELECT cause, count, first_dead_at, last_dead_at, example_dead_id, example_error "
					 "FROM queen.list_dead_causes($1, max_rows => $2, max_examined => $3)",
					 arguments(connection), max_rows, max_examined);
}

Statement
DeadSelection::page(const Connection &connection, const OptionalText &after, std::int64_t max_rows) const
{
	return Statement("FROM queen.search_dead($1, after => $2, max_rows => $3)", arguments(connection), after, max_rows);
}

void
DeadSelection::read(Connection &connection, const std::function<bool(const Result &, std::vector<Row>)> &take,
					bool is_brief) const
{
	const Statement content =
		is_brief ? brief_content(connection) : Statement("message, payload, headers, $1", full_content());
	Pager pager;

	for (OptionalText after;;)
	{
		const int asked = pager.rows;
		const Result found = pager.run(
			connection,
			Statement(
				"SELECT $1::text AS queue, dead_id, message_id, consumer_group, partition, msg_offset, timer_key, "
				"priority, attempts, enqueued_at, dead_at, cause, error, $2, resume_after AS _after $3",
				queue, content, page(connection, after, asked)));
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
		return Statement(
			"SELECT queue, kind FROM $1 WHERE EXISTS (SELECT FROM queen.search_dead(queue, max_rows => 1)) "
			"ORDER BY dead DESC NULLS LAST, queue",
			queues);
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
	return Statement(
		"FROM (SELECT dead_id, partition, consumer_group, msg_offset, message_id, message, payload, headers, "
		"attempts, error, enqueued_at, dead_at, timer_key, priority "
		"FROM queen.search_dead($1, dead_ids => $2::bigint[] || ARRAY(SELECT f.dead_id FROM unnest($3::uuid[]) m, "
		"queen.find($1, m) f WHERE f.place = 'dead'), max_rows => 2147483647) ORDER BY dead_id) d",
		queue, dead_ids, message_ids);
}

} // namespace queen::cli::queries
