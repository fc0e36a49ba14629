/*
 * column_sum.cpp: adding up numbers as spreadsheets print them. See column_sum.h.
 */
#include "input/column_sum.h"

#include <cmath>
#include <utility>

namespace queen::cli
{

namespace
{

/* Currencies and separators of thousands are skipped, and h:mm counts minutes. Long text counts as zero. */
double
amount_of(std::string_view cell, char decimal_mark)
{
	constexpr size_t longest = 30;
	constexpr char end_of_minus_sign = "\u2212"[2];
	double hours = 0;
	double amount = 0;
	double divisor = 1;
	bool is_in_fraction = false;

	for (const char byte : cell.size() <= longest ? cell : "")
		if (byte >= '0' && byte <= '9')
		{
			amount = 10 * amount + (byte - '0');
			divisor *= is_in_fraction ? 10 : 1;
		}
		else if (byte == '-' || byte == '(' || byte == end_of_minus_sign)
			divisor = -divisor;
		else if (byte == ':')
			hours = 60 * hours + std::exchange(amount, 0);
		else
			is_in_fraction |= byte == decimal_mark;
	return 60 * hours + amount / divisor;
}

} // namespace

void
ColumnSum::add(std::string_view cell)
{
	const double amount = amount_of(cell, '.');

	sums_[0] += amount;
	sums_[1] += amount_of(cell, ',');
	terms_ += amount != 0;
	counts_rows_ &= amount == terms_;
}

bool
ColumnSum::may_be(std::string_view number) const
{
	const auto is_near = [](double amount, double sum) {
		return std::abs(amount - sum) < 0.02 * std::abs(sum) + 0.001;
	};

	/* row 3 is no sum of the rows 1 and 2 */
	if (number.empty() || terms_ < 2 || (counts_rows_ && terms_ == 2))
		return false;
	return is_near(amount_of(number, '.'), sums_[0]) || is_near(amount_of(number, ','), sums_[1]);
}

} // namespace queen::cli
