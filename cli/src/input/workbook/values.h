/*
 * values.h: the text of a cell that holds a number. Only its format tells whether that is a date.
 */
#ifndef QUEEN_CLI_INPUT_WORKBOOK_VALUES_H
#define QUEEN_CLI_INPUT_WORKBOOK_VALUES_H

#include <optional>
#include <string>
#include <string_view>

namespace queen::cli
{

struct NumberFormat
{
	/* From a code such as "dd/mm/yyyy" or "00000". */
	static NumberFormat parse(std::string_view code);
	static NumberFormat built_in(size_t id);

	bool has_date = false;
	bool has_time = false;
	bool is_duration = false;
	std::string mask; /* for leading zeros: literal text, with a zero byte for each digit */

	/* As in [<=99999]00000;00000-0000 */
	std::optional<double> limit = {};
	std::string mask_above_limit = {};
};

/* Nothing unless the whole text is a finite number. */
std::optional<double> parse_number(std::string_view text);

/* Whole numbers keep all digits, and others the 15 that spreadsheets show. */
std::string number_text(std::string_view stored, double value, const NumberFormat &format);

/* Does the number look like a long id of which a spreadsheet has kept only the first 15 digits? */
bool has_lost_digits(std::string_view stored, double value);

/* Does the formula sum up the column in which it stands? Columns count from 0. */
bool sums_its_column(std::string_view formula, size_t column);

/* Such as AB */
std::string column_letters(size_t column);

/* In ISO 8601. Nothing if the calendar has no such day. */
std::optional<std::string> date_text(double days, const NumberFormat &format, bool counts_from_1904);

/* Such as 09:30:00, or 36:00:00.500 */
std::string time_text(double seconds);

} // namespace queen::cli

#endif
