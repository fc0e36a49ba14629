/*
 * result.cpp: the rows that a statement has returned. See result.h.
 */
#include "db/result.h"

#include <charconv>
#include <stdexcept>

namespace queen::cli
{

namespace
{

template <typename Number>
Number
number_in(std::string_view text)
{
	Number number = 0;

	std::from_chars(text.data(), text.data() + text.size(), number);
	return number;
}

} // namespace

bool
Cell::is_null() const
{
	return PQgetisnull(result_, row_, column_) != 0;
}

Oid
Cell::type() const
{
	return PQftype(result_, column_);
}

std::string_view
Cell::view() const
{
	return {PQgetvalue(result_, row_, column_), static_cast<size_t>(PQgetlength(result_, row_, column_))};
}

std::string
Cell::text() const
{
	return std::string(view());
}

std::string
Cell::bytes() const
{
	size_t size = 0;

	if (PQfformat(result_, column_) == 1)
		return text();

	const std::unique_ptr<unsigned char, void (*)(void *)> data(
		PQunescapeBytea(reinterpret_cast<const unsigned char *>(view().data()), &size), PQfreemem);

	if (!data)
		throw std::bad_alloc();
	return {reinterpret_cast<const char *>(data.get()), size};
}

bool
Cell::boolean() const
{
	return view() == "t";
}

std::int64_t
Cell::integer() const
{
	return number_in<std::int64_t>(view());
}

double
Cell::number() const
{
	return number_in<double>(view());
}

OptionalText
Cell::optional() const
{
	return is_null() ? std::nullopt : OptionalText(text());
}

std::vector<OptionalText>
Cell::elements() const
{
	const std::string_view array = view();
	std::vector<OptionalText> all;

	/* each turn ends on a comma or on the closing brace */
	for (size_t at = 1; at + 1 < array.size(); at++)
	{
		const bool quoted = array[at] == '"';
		std::string element;

		for (at += quoted; at + 1 < array.size() && array[at] != (quoted ? '"' : ','); at++)
			element += array[at += array[at] == '\\'];
		at += quoted;
		all.push_back(!quoted && element == "NULL" ? std::nullopt : OptionalText(std::move(element)));
	}
	return all;
}

Cell
Row::operator[](int column) const
{
	if (row_ >= PQntuples(result_) || column >= PQnfields(result_))
		throw std::logic_error("the server's answer lacks a row or a column");
	return {result_, row_, column};
}

Cell
Row::operator[](const char *column) const
{
	const int number = PQfnumber(result_, column);

	if (number < 0)
		throw std::logic_error(std::string("the server's answer has no column ") + column);
	return (*this)[number];
}

Row
Row::operator*() const
{
	return *this;
}

Row &
Row::operator++()
{
	row_++;
	return *this;
}

int
Result::size() const
{
	return PQntuples(get());
}

bool
Result::empty() const
{
	return size() == 0;
}

Row
Result::operator[](int row) const
{
	return {get(), row};
}

Row
Result::begin() const
{
	return (*this)[0];
}

Row
Result::end() const
{
	return (*this)[size()];
}

Cell
Result::value() const
{
	return (*this)[0][0];
}

int
Result::columns() const
{
	return PQnfields(get());
}

const char *
Result::column_name(int column) const
{
	return PQfname(get(), column);
}

Oid
Result::column_type(int column) const
{
	return PQftype(get(), column);
}

} // namespace queen::cli
