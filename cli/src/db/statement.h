/*
 * statement.h: SQL with its values kept apart, which can also be shown as a user would type it.
 */
#ifndef QUEEN_CLI_DB_STATEMENT_H
#define QUEEN_CLI_DB_STATEMENT_H

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace queen::cli
{

using OptionalText = std::optional<std::string>;

/* A piece of SQL. It must be a literal, so that a user's text cannot become one. */
struct Sql
{
	consteval Sql(const char *literal) : text(literal) // NOLINT(google-explicit-constructor)
	{
	}

	std::string_view text;
};

/*
 * Statement("SELECT * FROM queen.list_jobs(").value(queue).named("state", state).sql(")")
 *
 * The server infers the type of a value; follow it with sql("::jsonb") where it cannot.
 */
class Statement
{
  public:
	struct Parameter
	{
		std::string data;
		bool binary;
		size_t at; /* its place in the text */
	};

	explicit Statement(Sql start = "");

	Statement &sql(Sql more);
	Statement &append(const Statement &other);

	/* Throws UsageError for a text with a zero byte, which the server would cut off. */
	Statement &value(std::string text);
	Statement &value(std::int64_t number);
	Statement &value_or_null(const OptionalText &text);

	/* A value in the binary format of its type; for bytea, the bytes themselves. */
	Statement &binary(std::string data);

	/* A one-dimensional array. */
	Statement &array(const std::vector<OptionalText> &elements);
	Statement &array(const std::vector<std::string> &elements);

	/* ", name => value", or nothing without a value: queen refuses a filter that a query passes as null. */
	Statement &named(Sql name, const OptionalText &text);
	Statement &named(Sql name, std::int64_t number);

	/* With queen_cluster.NAME( for each queen.NAME( of the SQL. Values stay as they are. */
	Statement for_cluster() const;

	/* With $1, $2 and so on. */
	std::string text() const;

	/* With literals, for psql. */
	std::string shown() const;

	const std::vector<Parameter> &
	parameters() const
	{
		return parameters_;
	}

  private:
	template <typename Spell>
	std::string spelled(Spell spell) const;

	std::string text_;
	std::vector<Parameter> parameters_;
};

} // namespace queen::cli

#endif
