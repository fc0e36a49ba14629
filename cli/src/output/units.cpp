/*
 * units.cpp: numbers, sizes and times as people read them. See units.h.
 */
#include "output/units.h"

#include <fmt/format.h>

#include <cmath>

namespace queen::cli
{

namespace
{

std::string
rounded(double number, int decimals)
{
	std::string text = fmt::format("{:.{}f}", number, decimals);

	if (decimals > 0)
		text.erase(text.find_last_not_of('0') + 1);
	if (text.back() == '.')
		text.pop_back();
	return text;
}

/* The largest unit that fits, and with_rest the next one too. */
std::string
in_units(double seconds, bool with_rest)
{
	static constexpr std::pair<std::int64_t, char> units[] = {{86400, 'd'}, {3600, 'h'}, {60, 'm'}, {1, 's'}};
	const std::int64_t whole = std::llround(seconds);
	size_t at = 0;

	while (units[at].first > 1 && whole < units[at].first)
		at++;

	const std::int64_t rest = with_rest && units[at].first > 1 ? whole % units[at].first / units[at + 1].first : 0;
	const std::string text = fmt::format("{}{}", whole / units[at].first, units[at].second);

	return rest == 0 ? text : fmt::format("{} {}{}", text, rest, units[at + 1].second);
}

} // namespace

std::string
human_count(std::int64_t count)
{
	std::string text = std::to_string(count);

	for (size_t at = text.size(); at > (count < 0 ? 4U : 3U);)
		text.insert(at -= 3, 1, ',');
	return text;
}

std::string
counted(std::int64_t count, std::string_view singular, std::string_view plural)
{
	return fmt::format("{} {}{}", human_count(count), count == 1 || plural.empty() ? singular : plural,
					   count != 1 && plural.empty() ? "s" : "");
}

std::string
human_number(double number)
{
	static constexpr const char *units[] = {"", "k", "M", "G", "T"};
	size_t at = 0;

	for (; std::abs(number) >= 999.5 && at + 1 < std::size(units); at++)
		number /= 1000;
	return rounded(number, std::abs(number) >= 100 ? 0 : std::abs(number) >= 0.995 ? 1 : 2) + units[at];
}

std::string
human_size(std::int64_t bytes)
{
	static constexpr const char *units[] = {"kB", "MB", "GB", "TB"};
	double size = static_cast<double>(bytes) / 1024;
	size_t at = 0;

	if (bytes < 1024)
		return counted(bytes, "byte");
	for (; size >= 1023.5 && at + 1 < std::size(units); at++)
		size /= 1024;
	return rounded(size, size < 100 ? 1 : 0) + " " + units[at];
}

std::string
human_duration(double seconds)
{
	if (std::isinf(seconds))
		return "forever";
	if (seconds < 0)
		return "-" + human_duration(-seconds);
	if (seconds > 0 && seconds < 0.9995)
		return rounded(seconds * 1000, seconds < 0.01 ? 1 : 0) + "ms";
	return seconds < 10 ? rounded(seconds, 1) + "s" : in_units(seconds, true);
}

std::string
human_age(double seconds)
{
	if (std::isinf(seconds))
		return "never";
	if (std::abs(seconds) < 1)
		return "now";
	return seconds > 0 ? in_units(seconds, false) + " ago" : "in " + in_units(-seconds, true);
}

} // namespace queen::cli
