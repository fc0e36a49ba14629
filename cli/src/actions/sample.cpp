/*
 * sample.cpp: showing some of the messages that an action would touch, and their types. See plan.h.
 */
#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>

#include "actions/plan.h"
#include "base/text.h"
#include "output/units.h"
#include "queries/job_types.h"

namespace queen::cli
{

namespace
{

constexpr int sample_rows = 10;
constexpr int most_named_types = 10;
constexpr size_t longest_sample_text = 200;

/* To count types, the server has to return whole messages from the list's function. */
constexpr std::int64_t most_surveyed = 10'000;
constexpr std::int64_t most_surveyed_bytes = 64 << 20;

/* The first job of each type, the most frequent type first; then the second of each, and so on. */
Statement
survey_of(const Connection &db, const Statement &rows)
{
	return Statement("SELECT * FROM (SELECT *, count(*) OVER () AS total, sum(size) OVER () AS bytes, "
					 "count(*) OVER (PARTITION BY type) AS of_type, "
					 "row_number() OVER (PARTITION BY type ORDER BY n) AS place "
					 "FROM (SELECT row_number() OVER () AS n, "
					 "message_id, state, $1 AS error, coalesce(octet_length(message::text), "
					 "octet_length(payload)) + coalesce(octet_length(error), 0) AS size, $2 "
					 "FROM ($3) r WHERE message_id IS NOT NULL) b) s ORDER BY place, of_type DESC, type LIMIT $4",
					 db.left("error", 65536), queries::brief_content(db), rows, most_named_types);
}

std::string
types_in(const Result &survey)
{
	std::int64_t others = survey[0]["total"].integer();
	std::vector<std::string> parts;

	for (const Row row : survey)
		if (row["place"].integer() == 1)
		{
			parts.push_back(human_count(row["of_type"].integer()) + " " +
							row["type"].optional().value_or("without a type"));
			others -= row["of_type"].integer();
		}
	if (others > 0)
		parts.push_back(human_count(others) + " of other types");
	return parts.size() == 1 && survey[0]["type"].is_null() ? "" : fmt::format("{}", fmt::join(parts, ", "));
}

} // namespace

void
Plan::take_sample(const std::function<Statement(std::int64_t)> &rows)
{
	if (!is_preview || !obstacle.empty() || count == 0 || parameters.contains("stakes"))
		return;

	const std::int64_t all = count.value_or(INT64_MAX);
	std::int64_t asked = std::min<std::int64_t>(all, sample_rows);
	std::optional<Result> survey = glance(survey_of(connection, rows(asked)));

	is_bulk = true;
	if (!survey || survey->empty())
		return facts.push_back({"Sample", "none could be read"});

	const std::int64_t affordable = most_surveyed_bytes * asked / ((*survey)[0]["bytes"].integer() + 1);

	if (const std::int64_t more = std::min({all, most_surveyed, affordable}); survey->size() == asked && more > asked)
		if (const auto wider = glance(survey_of(connection, rows(more))); wider && !wider->empty())
		{
			survey = wider;
			asked = more;
		}
	sample.clear();
	for (const Row row : *survey)
		if (sample.size() < sample_rows)
			sample.push_back({row["message_id"].text(), row["state"].text(), row["type"].text(),
							  abridged(row["_arguments"].view(), longest_sample_text),
							  abridged(error_headline(row["error"].view()), longest_sample_text)});
	types = types_in(*survey);
	if (const std::int64_t seen = (*survey)[0]["total"].integer();
		!types.empty() && (count ? seen < all : seen == asked))
		types += " among the first " + human_count(seen);
}

void
Plan::sample_jobs(const Statement &criteria)
{
	take_sample([&](std::int64_t max_rows) {
		return Statement("SELECT *, last_error AS error FROM queen.list_jobs($1$2, max_rows => $3, max_examined => $4)",
						 queue, criteria, max_rows, INT32_MAX);
	});
}

} // namespace queen::cli
