/*
 * values.cpp: numbers and dates as text. See values.h.
 */
#include "input/workbook/values.h"

#include <fmt/format.h>

#include <algorithm>
#include <charconv>
#include <chrono>
#include <cmath>

#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr int seconds_per_day = 86400;

/* With 15 significant digits, and without an exponent unless that takes dozens of zeros. */
std::string
decimal_text(double value)
{
	std::string text = fmt::format("{:.15g}", value);
	const size_t mark = text.find('e');
	const int exponent = mark == std::string::npos ? 0 : std::stoi(text.substr(mark + 1));

	if (exponent == 0 || std::abs(exponent) > 30)
		return text;
	std::erase_if(text.erase(mark), [](char byte) { return byte == '-' || byte == '.'; });
	if (exponent > 0)
		text.resize(exponent + 1, '0');
	else
		text = "0." + std::string(-exponent - 1, '0') + text;
	return value < 0 ? "-" + text : text;
}

/* Surplus digits go before the first place of the mask. */
std::string
masked(std::string number, std::string mask)
{
	const size_t first = mask.find('\0');

	for (size_t at = mask.size(); at-- > first;)
		if (mask[at] == 0)
		{
			mask[at] = number.empty() ? '0' : number.back();
			if (!number.empty())
				number.pop_back();
		}
	return std::string(trimmed(mask.insert(first, number)));
}

/* Consumes the code up to its next semicolon. */
NumberFormat
take_section(std::string_view &code)
{
	NumberFormat format;
	std::string symbols;
	const auto take = [&](size_t count) {
		const std::string_view taken = code.substr(0, count);

		code.remove_prefix(taken.size());
		return taken;
	};
	const auto has_any = [&](const char *wanted) { return symbols.find_first_of(wanted) != std::string::npos; };

	while (!code.empty() && code[0] != ';')
	{
		const char next = take(1)[0];

		if (next == '"')
		{
			format.mask += take(code.find('"'));
			take(1);
		}
		else if (next == '[')
		{
			const std::string inside = in_lower_case(take(code.find(']')));

			format.is_duration |= !inside.empty() && inside.find_first_not_of("hms") == std::string::npos;
			if (const auto bound = parse_number(inside.substr(inside.find_last_of("<=") + 1));
				bound && is_one_of(inside[0], "<="))
				format.limit = inside.find('=') != std::string::npos ? *bound : *bound - 1;
			take(1);
		}
		else if (next == '\\')
			format.mask += take(1);
		else if (next == '_' || next == '*') /* padding */
			take(1);
		else
		{
			const bool is_general = next == 'G' && code.starts_with("eneral");
			const bool is_digit = next == '0' || is_general ||
								  (next == '#' && (symbols.starts_with('0') || format.mask.starts_with('0')));

			take(is_general ? 6 : 0);
			symbols += is_digit ? '0' : next;
			format.mask += is_digit ? '\0' : next;
		}
	}
	symbols = in_lower_case(symbols);

	/* some writers leave a unit unquoted, as in "0.00 USD", or the zeros of a time, as in "hh:mm+00:00" */
	const bool is_amount = symbols.starts_with("general") || symbols.starts_with("standard") || has_any("#?") ||
						   (has_any("0") && !has_any(":") && symbols.find("s.0") == std::string::npos);

	format.has_time = format.is_duration || (!is_amount && has_any("hs"));
	format.has_date = !format.is_duration && !is_amount && (has_any("yd") || (has_any("m") && !format.has_time));
	if (std::ranges::count(symbols, '0') < (format.mask.starts_with('0') ? 1 : 2) ||
		symbols.find_first_not_of("0-+() ") != std::string::npos)
		format.mask.clear();
	return format;
}

} // namespace

/* The first section is for positive numbers, unless it has a condition. */
NumberFormat
NumberFormat::parse(std::string_view code)
{
	NumberFormat format = take_section(code);

	if (!format.limit || code.empty())
		return format;
	code.remove_prefix(1);

	NumberFormat above = take_section(code);

	if (above.has_date || above.has_time)
		return above;
	format.mask_above_limit = above.mask;
	return format;
}

/* Those from 27 to 36, and from 50 on, are East Asian and Thai. */
NumberFormat
NumberFormat::built_in(size_t id)
{
	const auto is_in = [&](size_t first, size_t last) { return id >= first && id <= last; };

	return {.has_date = is_in(14, 17) || id == 22 || is_in(27, 31) || is_in(34, 36) || is_in(50, 58) || is_in(71, 74) ||
						id == 77 || id == 81,
			.has_time = is_in(18, 22) || is_in(32, 33) || is_in(45, 47) || is_in(75, 80),
			.is_duration = id == 46 || id == 79};
}

std::optional<double>
parse_number(std::string_view text)
{
	double value = 0;
	const auto [end, error] = std::from_chars(text.begin(), text.end(), value);

	return error == std::errc() && end == text.end() && std::isfinite(value) ? std::optional(value) : std::nullopt;
}

std::string
number_text(std::string_view stored, double value, const NumberFormat &format)
{
	std::string text = is_all_digits(stored.substr(value < 0 ? 1 : 0)) ? std::string(stored) : decimal_text(value);
	const std::string &mask = format.limit && value > *format.limit ? format.mask_above_limit : format.mask;

	return !mask.empty() && is_all_digits(text) ? masked(text, mask) : text;
}

bool
has_lost_digits(std::string_view stored, double value)
{
	if (std::abs(value) < 1e15 || std::abs(value) > 1e30)
		return false;

	const size_t significant = number_text(stored, value, {}).find_last_not_of('0') + (value < 0 ? 0 : 1);

	/* with few digits, it is a round number; libraries write up to 17 of a double, which is exact only below 2^53 */
	return significant > 6 && significant <= (std::abs(value) < 0x1p53 ? 15U : 17U);
}

std::string
column_letters(size_t column)
{
	std::string letters;

	for (column++; column > 0; column = (column - 1) / 26)
		letters.insert(0, 1, static_cast<char>('A' + (column - 1) % 26));
	return letters;
}

bool
sums_its_column(std::string_view formula, size_t column)
{
	formula.remove_prefix(formula.starts_with("of:=") ? 4 : 0);
	if ((!formula.starts_with("SUM(") && !formula.starts_with("SUBTOTAL(")) || formula.find(')') + 1 != formula.size())
		return false;

	const std::string letters = column_letters(column);
	std::string range(formula.substr(formula.find_last_of("(,;") + 1));

	/* the total row of an Excel table names the column */
	if (formula.starts_with("SUBTOTAL(1") && range.ends_with("])") && range.find_first_of(":@") == std::string::npos &&
		formula.find('#') == std::string_view::npos)
		return true;
	std::erase_if(range, [](char byte) { return is_one_of(byte, "0123456789$[.]) "); });
	return range == letters + ":" + letters;
}

std::string
time_text(double seconds)
{
	const std::int64_t milliseconds = std::llround(std::abs(seconds) * 1000);
	const std::int64_t whole = milliseconds / 1000;

	return fmt::format("{}{:02}:{:02}:{:02}{}", seconds < 0 && milliseconds > 0 ? "-" : "", whole / 3600,
					   whole / 60 % 60, whole % 60,
					   milliseconds % 1000 != 0 ? fmt::format(".{:03}", milliseconds % 1000) : "");
}

std::optional<std::string>
date_text(double days, const NumberFormat &format, bool counts_from_1904)
{
	using namespace std::chrono_literals;

	if (std::abs(days) > 3e6)
		return std::nullopt;
	/* a sum of hours often lacks the format of a duration */
	if (format.is_duration || (!format.has_date && days < 366) || (days > 0 && days < 1 && !counts_from_1904))
		return time_text(days * seconds_per_day);

	const std::chrono::milliseconds time(std::llround(days * seconds_per_day * 1000));
	const auto day = std::chrono::floor<std::chrono::days>(time);
	std::chrono::sys_days epoch = counts_from_1904 ? 1904y / 1 / 1 : 1899y / 12 / 30;

	/* Excel has a January 0 and a February 29 in 1900 */
	if (!counts_from_1904 && (day.count() == 0 || day.count() == 60))
		return std::nullopt;
	if (!counts_from_1904 && day.count() > 0 && day.count() < 60)
		epoch += std::chrono::days(1);

	const std::chrono::year_month_day date = epoch + day;

	if (date.year() < 1y || date.year() > 9999y)
		return std::nullopt;
	return fmt::format(
		"{:04}-{:02}-{:02}{}", static_cast<int>(date.year()), static_cast<unsigned>(date.month()),
		static_cast<unsigned>(date.day()),
		format.has_time || time != day ? "T" + time_text(std::chrono::duration<double>(time - day).count()) : "");
}

} // namespace queen::cli
