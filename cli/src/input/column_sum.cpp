/*
 * column_sum.cpp: adding up numbers as spreadsheets print them. See column_sum.h.
 */
#include "input/column_sum.h"

#include <cmath>

namespace queen::cli
{

namespace
{

/* Currency signs and separators of thousands are skipped. A letter ends the number. */
double
amount_of(std::string_view cell, char decimal_mark)
{
	double amount = 0;
	double divisor = 1;
	bool is_in_fraction = false;

	for (const char byte : cell)
		if (byte >= '0' && byte <= '9')
		{
			amount = 10 * amount + (byte - '0');
			divisor *= is_in_fraction ? 10 : 1;
		}
		else if (byte == '-' || byte == '(')
			divisor = -divisor;
		else if (byte >= 'A' && byte <= 'z')
			break;
		else
			is_in_fraction |= byte == decimal_mark;
	return amount / divisor;
}

} // namespace

void
ColumnSum::add(std::string_view cell)
{
	sums_[0] += amount_of(cell, '.');
	sums_[1] += amount_of(cell, ',');
}

bool
ColumnSum::may_be(std::string_view number) const
{
	const auto is_near = [](double amount, double sum) { return std::abs(amount - sum) < 0.02 * std::abs(sum); };
	const bool is_duration =
		number.find(':') != std::string_view::npos && number.find_first_of("-/ ") == std::string_view::npos;

	return is_near(amount_of(number, '.'), sums_[0]) || is_near(amount_of(number, ','), sums_[1]) || is_duration ||
		   number.find_first_of("eE") != std::string_view::npos;
}

} // namespace queen::cli
