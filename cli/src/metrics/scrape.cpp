/*
 * scrape.cpp: runs the queries of monitoring/queen_exporter.yaml. See scrape.h.
 */
#include "metrics/scrape.h"

#include <fmt/format.h>

#include "base/text.h"

namespace queen::cli
{

namespace
{

struct Column
{
	const char *name;
	std::string_view usage; /* label, gauge, counter or histogram */
	const char *help;
};

struct Family
{
	const char *name;
	Sql query;
	std::vector<Column> columns;
};

const std::vector<Family> &
families()
{
	static const std::vector<Family> all = {
#include "metrics.inc"
	};

	return all;
}

/* Prometheus takes an empty label for none. */
std::string
labels_of(const Family &family, const Row &row, bool with_causes)
{
	std::string out;

	for (const Column &column : family.columns)
	{
		if (column.usage != "label" || row[column.name].view().empty() ||
			(!with_causes && std::string_view(column.name) == "cause"))
			continue;
		out += fmt::format("{}{}=\"", out.empty() ? "{" : ",", column.name);
		for (const char c : row[column.name].view())
		{
			if (c == '\\' || c == '"' || c == '\n')
				out += '\\';
			out += c == '\n' ? 'n' : c;
		}
		out += '"';
	}
	return out.empty() ? out : out + '}';
}

/* As for the exporter, the column has the finite bounds, and those that end in _bucket, _sum and _count have the rest. */
void
append_histogram(std::string &out, const std::string &name, std::string_view labels, const Row &row,
				 const std::string &column)
{
	const auto part = [&](const char *suffix) { return row[(column + suffix).c_str()].view(); };
	const auto add_bucket = [&](std::string_view bound, std::string_view count) {
		out += fmt::format("{}_bucket{},le=\"{}\"}} {}\n", name, labels.substr(0, labels.size() - 1), bound, count);
	};

	const std::vector<std::string> bounds = words_in(part(""), "{,}");
	const std::vector<std::string> counts = words_in(part("_bucket"), "{,}");

	for (size_t i = 0; i < bounds.size(); i++)
		add_bucket(bounds[i], counts.at(i));
	add_bucket("+Inf", part("_count"));
	out += fmt::format("{0}_sum{1} {2}\n{0}_count{1} {3}\n", name, labels, part("_sum"), part("_count"));
}

void
append_family(std::string &out, const Family &family, const Result &rows, bool with_causes)
{
	std::vector<std::string> labels;

	for (const Row row : rows)
		labels.push_back(labels_of(family, row, with_causes));
	for (const Column &column : family.columns)
	{
		if (column.usage == "label" || rows.empty())
			continue;

		const std::string name = fmt::format("{}_{}", family.name, column.name);

		out += fmt::format("# HELP {0} {1}\n# TYPE {0} {2}\n", name, column.help, column.usage);
		for (int i = 0; i < rows.size(); i++)
			if (column.usage == "histogram")
				append_histogram(out, name, labels[i], rows[i], column.name);
			else if (const Cell value = rows[i][column.name]; !value.is_null())
				out += fmt::format("{}{} {}\n", name, labels[i], value.view() == "Infinity" ? "+Inf" : value.view());
	}
}

} // namespace

Scrape
scrape_metrics(Connection &connection, bool with_causes)
{
	Scrape scrape;
	size_t asked = 0;

	/* a node that is away has its metric, and must not fill the log */
	if (connection.is_proxy())
		connection.on_notice = [](bool, const Error &) {};
	for (const Family &family : families())
	{
		if (!connection.is_proxy() && std::string_view(family.name).starts_with("queen_cluster"))
			continue;
		asked++;
		try
		{
			append_family(scrape.text, family, connection.run(family.query), with_causes);
		}
		catch (const Error &error)
		{
			if (error.status != ExitStatus::failed)
				throw;
			scrape.failures.push_back(error);
		}
	}
	if (scrape.failures.size() == asked)
		throw Error(scrape.failures.front());
	scrape.text += fmt::format(
		"# HELP queen_scrape_failed_queries Queries of this scrape that failed, and whose metrics are missing\n"
		"# TYPE queen_scrape_failed_queries gauge\nqueen_scrape_failed_queries {}\n",
		scrape.failures.size());
	return scrape;
}

} // namespace queen::cli
