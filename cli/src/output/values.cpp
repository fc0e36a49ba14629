/*
 * values.cpp: the server's values as JSON and as CSV. See values.h.
 */
#include "output/values.h"

#include <fmt/format.h>
#include <fmt/ranges.h>

#include <algorithm>
#include <charconv>
#include <chrono>
#include <cmath>
#include <cstdio>
#include <ctime>

#include "base/text.h"

namespace queen::cli
{

namespace
{

constexpr double day = 86400;
constexpr double month = 30 * day;
constexpr size_t time_length = sizeof("2026-12-26 12:13:10") - 1;

bool
is_digit(char byte)
{
	return byte >= '0' && byte <= '9';
}

double
take_number(std::string_view &text)
{
	double number = 0;

	text.remove_prefix(std::from_chars(text.begin(), text.end(), number, std::chars_format::fixed).ptr - text.begin());
	return number;
}

/* Hours, and perhaps ":minutes" and ":seconds". */
double
take_clock(std::string_view &text, double hours)
{
	double seconds = hours * 3600;

	for (const double unit : {60, 1})
		seconds += take_prefix(text, ':') ? take_number(text) * unit : 0;
	return seconds;
}

/* Where its offset begins, unless it is infinite or otherwise unusual. */
size_t
zone_of(std::string_view time)
{
	const bool is_usual = time.size() > time_length && time[4] == '-' && time[10] == ' ' && is_digit(time.back());

	return is_usual ? time.find_first_of("+-", time_length) : std::string_view::npos;
}

/* Of the word that follows a number in an interval. Only the style sql_standard has days without a word. */
double
unit_of(std::string_view word, bool in_time_part)
{
	static constexpr std::pair<std::string_view, double> units[] = {
		{"Y", 12 * month}, {" year", 12 * month}, {" mon", month}, {"H", 3600},
		{" hour", 3600},   {" min", 60},		  {"S", 1},		   {" sec", 1}};

	for (const auto &[name, seconds] : units)
		if (word.starts_with(name))
			return seconds;
	return !word.starts_with('M') ? day : in_time_part ? 60 : month;
}

std::string
text_of(std::string_view value, ValueKind kind)
{
	if (kind == ValueKind::boolean)
		return value == "t" ? "true" : "false";
	if (kind == ValueKind::time)
		return iso_time(value);
	if (kind == ValueKind::interval)
		return fmt::format("{}", std::round(seconds_of(value) * 1e6) / 1e6);
	if (kind != ValueKind::bytes || value.starts_with("\\x"))
		return std::string(value);

	size_t size = 0;
	const std::unique_ptr<unsigned char, void (*)(void *)> bytes(
		PQunescapeBytea(reinterpret_cast<const unsigned char *>(std::string(value).c_str()), &size), PQfreemem);

	return fmt::format("\\x{:02x}", fmt::join(bytes.get(), bytes.get() + size, ""));
}

void
append_scalar(std::string &out, std::string_view value, ValueKind kind)
{
	if (kind == ValueKind::json)
		return append_json_value(out, value);

	const std::string text = text_of(value, kind);
	const bool is_number = kind == ValueKind::integer || kind == ValueKind::fraction || kind == ValueKind::interval;

	/* JSON has no number for NaN and Infinity */
	if (kind == ValueKind::boolean || (is_number && is_digit(text.back())))
		out += text;
	else
		append_json_string(out, text);
}

/* The length of the string, or else 1. */
size_t
token_length(std::string_view json)
{
	size_t at = 1;

	if (json[0] != '"')
		return 1;
	while (at < json.size() && json[at] != '"')
		at += json[at] == '\\' ? 2 : 1;
	return std::min(at + 1, json.size());
}

/* The length of the array or object, or 0 if it is more than limit. */
size_t
length_within(std::string_view json, size_t limit)
{
	json = json.substr(0, std::max<size_t>(limit, 2));
	for (size_t at = 0, depth = 0; at < json.size(); at += token_length(json.substr(at)))
	{
		depth += json[at] == '{' || json[at] == '[';
		if ((json[at] == '}' || json[at] == ']') && --depth == 0)
			return at + 1;
	}
	return 0;
}

} // namespace

ValueType::ValueType(Oid type)
{
	/* pg_type.dat fixes these numbers for all versions */
	static constexpr struct
	{
		Oid scalar;
		Oid array;
		ValueKind kind;
	} types[] = {{16, 1000, ValueKind::boolean},	{17, 1001, ValueKind::bytes},	   {19, 1003, ValueKind::text},
				 {20, 1016, ValueKind::integer},	{21, 1005, ValueKind::integer},	   {23, 1007, ValueKind::integer},
				 {25, 1009, ValueKind::text},		{26, 1028, ValueKind::integer},	   {114, 199, ValueKind::json},
				 {700, 1021, ValueKind::fraction},	{701, 1022, ValueKind::fraction},  {1184, 1185, ValueKind::time},
				 {1186, 1187, ValueKind::interval}, {1700, 1231, ValueKind::fraction}, {2950, 2951, ValueKind::uuid},
				 {3802, 3807, ValueKind::json}};

	for (const auto &known : types)
		if (type == known.scalar || type == known.array)
		{
			kind = known.kind;
			is_array = type == known.array;
		}
}

std::string
iso_time(std::string_view time)
{
	const size_t zone = zone_of(time);
	std::string text(time);

	if (zone == std::string_view::npos)
		return text;
	text[10] = 'T';
	return time.size() - zone == 3 ? text + ":00" : text;
}

double
epoch_of(std::string_view time)
{
	const size_t zone = zone_of(time);
	std::tm date = {};

	if (zone == std::string_view::npos)
		return time.starts_with('-') || time.ends_with("BC") ? -HUGE_VAL : HUGE_VAL;
	strptime(std::string(time).c_str(), "%Y-%m-%d", &date);

	std::string_view clock = time.substr(11);
	std::string_view offset = time.substr(zone + 1);
	const double local = static_cast<double>(timegm(&date)) + take_clock(clock, take_number(clock));

	return local + (time[zone] == '-' ? 1 : -1) * take_clock(offset, take_number(offset));
}

double
seconds_since(std::string_view time)
{
	return std::chrono::duration<double>(std::chrono::system_clock::now().time_since_epoch()).count() - epoch_of(time);
}

std::string
short_time(std::string_view time)
{
	const size_t zone = zone_of(time);

	return zone == std::string_view::npos ? std::string(time)
										  : std::string(time.substr(0, time_length)).append(time.substr(zone));
}

double
seconds_of(std::string_view interval)
{
	/* the style sql_standard has no letters, and there a sign holds until the next one */
	const bool sign_holds = std::none_of(interval.begin(), interval.end(), [](char byte) { return byte >= 'A'; });
	const double direction = interval.ends_with("ago") ? -1 : 1;
	bool in_time_part = false;
	double sign = 1;
	double total = 0;

	if (interval.ends_with("infinity"))
		return interval.starts_with('-') ? -HUGE_VAL : HUGE_VAL;
	while (!interval.empty())
	{
		if (!is_digit(interval[0]))
		{
			in_time_part |= interval[0] == 'T';
			sign = interval[0] == '-' ? -1 : interval[0] == '+' || !sign_holds ? 1 : sign;
			interval.remove_prefix(1);
			continue;
		}

		const double number = take_number(interval);

		if (interval.starts_with(':'))
			total += sign * take_clock(interval, number);
		else if (take_prefix(interval, '-'))
			total += sign * (number * 12 + take_number(interval)) * month;
		else
			total += sign * number * unit_of(interval, in_time_part);
	}
	return direction * total;
}

void
append_json(std::string &out, const Cell &cell, ValueType type)
{
	if (cell.is_null())
		out += "null";
	else if (!type.is_array)
		append_scalar(out, cell.view(), type.kind);
	else
	{
		out += '[';
		for (const OptionalText &element : cell.elements())
		{
			out += out.back() == '[' ? "" : ",";
			if (element)
				append_scalar(out, *element, type.kind);
			else
				out += "null";
		}
		out += ']';
	}
}

std::string
plain_text(const Cell &cell, ValueType type)
{
	std::string text;

	if (cell.is_null())
		return text;
	if (!type.is_array)
		return text_of(cell.view(), type.kind);
	append_json(text, cell, type);
	return text;
}

void
append_csv_field(std::string &out, std::string_view text)
{
	const size_t first = text.find_first_not_of(" \n");
	const bool is_formula =
		first != std::string_view::npos && std::string_view("=+-@\t\r").find(text[first]) != std::string_view::npos;

	/* some spreadsheets also split at semicolons and tabs */
	if (!is_formula && !text.empty() && text.find_first_of(",;\t\"\r\n") == std::string_view::npos)
	{
		out += text;
		return;
	}
	out += is_formula ? "\"'" : "\"";
	for (const char byte : text)
		out.append(byte == '"' ? 2 : 1, byte);
	out += '"';
}

std::string
indented_json(std::string_view json, size_t width)
{
	/* without a limit, deep nesting would square the size */
	constexpr size_t deepest = 20;
	std::string out;
	size_t depth = 0;
	size_t line = 0;
	const auto new_line = [&] {
		line = (out += '\n').size();
		out.append(2 * std::min(depth, deepest), ' ');
	};

	while (!json.empty())
	{
		const bool opens = json[0] == '{' || json[0] == '[';
		const size_t whole = opens ? length_within(json, width - std::min(width, out.size() - line)) : 0;
		const std::string_view token = json.substr(0, whole > 0 ? whole : token_length(json));

		json.remove_prefix(token.size());
		if (token == "}" || token == "]")
		{
			depth--;
			new_line();
		}
		out += token;
		depth += opens && whole == 0;
		if (token == "," || (opens && whole == 0))
		{
			take_prefix(json, ' ');
			new_line();
		}
	}
	return out;
}

} // namespace queen::cli
