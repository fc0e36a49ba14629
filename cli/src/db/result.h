/*
 * result.h: the rows that a statement has returned.
 */
#ifndef QUEEN_CLI_DB_RESULT_H
#define QUEEN_CLI_DB_RESULT_H

#include <libpq-fe.h>

#include <memory>

#include "db/statement.h"

namespace queen::cli
{

/* One value, in the server's text format unless the binary one was asked for. It lives as long as its Result. */
class Cell
{
  public:
	Cell(const PGresult *result, int row, int column) : result_(result), row_(row), column_(column)
	{
	}

	bool is_null() const;
	Oid type() const;

	/* These take null as empty, false or 0. */
	std::string_view view() const;
	std::string text() const;
	std::string bytes() const; /* of a bytea */
	bool boolean() const;
	std::int64_t integer() const;
	double number() const;

	OptionalText optional() const;

	/* The elements of a one-dimensional array in the text format. */
	std::vector<OptionalText> elements() const;

  private:
	const PGresult *result_;
	int row_;
	int column_;
};

class Row
{
  public:
	Row(const PGresult *result, int row) : result_(result), row_(row)
	{
	}

	Cell operator[](int column) const;

	/* Throws std::logic_error if there is no such column. */
	Cell operator[](const char *column) const;

	/* A row is its own iterator. */
	Row operator*() const;
	Row &operator++();
	bool operator==(const Row &) const = default;

  private:
	const PGresult *result_;
	int row_;
};

class Result
{
  public:
	explicit Result(PGresult *result = nullptr) : result_(result, PQclear)
	{
	}

	int size() const;
	bool empty() const;
	Row operator[](int row) const;
	Row begin() const;
	Row end() const;

	/* The first column of the first row. */
	Cell value() const;

	int columns() const;
	const char *column_name(int column) const;
	Oid column_type(int column) const;

	const PGresult *
	get() const
	{
		return result_.get();
	}

  private:
	std::shared_ptr<PGresult> result_;
};

} // namespace queen::cli

#endif
