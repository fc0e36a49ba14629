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
 * Statement("SELECT * FROM queen.list_jobs($1, key => $2, max_rows => $3)", queue, key, 10)
 *
 * $1 to $9 stand for the arguments of the same call. Sql and a Statement are inserted as SQL, a vector as an array, and
 * anything else as a value. An OptionalText without a value is NULL, but as with named, ", key => $2" is left out.
 * The server infers the type of a value; write $1::jsonb where it cannot.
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

	Statement() = default;

	template <typename... Values>
	explicit Statement(Sql start, const Values &...values)
	{
		sql(start, values...);
	}

	template <typename... Values>
	Statement &
	sql(Sql more, const Values &...values)
	{
		return fill(more.text, {piece_of(values)...});
	}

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
	template <typename Value>
	static Statement
	piece_of(const Value &given)
	{
		if constexpr (std::is_same_v<Value, Statement> || std::is_same_v<Value, Sql>)
			return Statement(given);
		else if constexpr (std::is_same_v<Value, OptionalText>)
			return Statement().value_or_null(given);
		else if constexpr (std::is_integral_v<Value> || std::is_convertible_v<Value, std::string>)
			return Statement().value(given);
		else
			return Statement().array(given);
	}

	Statement &fill(std::string_view pattern, std::initializer_list<Statement> pieces);
	template <typename Spell>
	std::string spelled(Spell spell) const;

	std::string text_;
	std::vector<Parameter> parameters_;
};

} // namespace queen::cli

#endif
