/*
 * column_sum.h: tells a table's totals from its other rows.
 */
#ifndef QUEEN_CLI_INPUT_COLUMN_SUM_H
#define QUEEN_CLI_INPUT_COLUMN_SUM_H

#include <array>
#include <string_view>

namespace queen::cli
{

class ColumnSum
{
  public:
	void add(std::string_view cell);

	/* Is this number the sum, allowing for rounding? */
	bool may_be(std::string_view number) const;

  private:
	std::array<double, 2> sums_ = {}; /* with a decimal point, and with a decimal comma */
	double terms_ = 0;				  /* other than zero */
	bool counts_rows_ = true;
};

} // namespace queen::cli

#endif
