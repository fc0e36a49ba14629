/*
 * cells.h: what a cell or a row looks like: a number, a name, an id, a drawn line.
 */
#ifndef QUEEN_CLI_INPUT_CELLS_H
#define QUEEN_CLI_INPUT_CELLS_H

#include <string>
#include <string_view>
#include <vector>

namespace queen::cli
{

using Cells = std::vector<std::string_view>;

/* An amount, a date or a time, too. */
bool is_number(std::string_view cell);

/* Such as "n/a". */
bool is_missing(std::string_view cell);

/* What a column is called where nothing else tells that this is a table: a few words, and perhaps a unit. */
bool is_plain_name(std::string_view name);

/* One whose last word is typical, as in "email" or "customerId". */
bool is_usual_name(std::string_view name);

/* No column is called so. */
bool is_address_or_id(std::string_view cell);

/* As ORD-17 and ORD-18 do. */
bool differ_only_in_digits(std::string one, std::string other);

/* Is it built like all these values: a generated id, a path, a file's name or a code? */
bool is_built_like(std::string_view cell, const Cells &values);

/* The dashes below the names, as psql and Markdown draw them. */
bool is_rule(const Cells &cells);

/* "(3 rows)", which psql and sqlcmd print below a table. */
bool is_row_count(const Cells &cells);

/* Are these the columns in which queen itself lists messages? */
bool is_listing(const std::vector<std::string> &names);

/* A column's name with single spaces for all its white space. */
std::string clean_name(std::string_view cell);

} // namespace queen::cli

#endif
