/*
 * cells.cpp: what a cell or a row looks like. See cells.h.
 */
#include "input/cells.h"

#include <algorithm>
#include <set>

#include "input/words.h"

namespace queen::cli
{

namespace
{

constexpr std::string_view capitals = "ABCDEFGHIJKLMNOPQRSTUVWXYZ";

/* Words seldom go from a digit to a letter, or from a small letter to a capital. */
bool
looks_generated(std::string_view word)
{
	size_t turns = 0;

	for (size_t i = 1; i < word.size(); i++)
		if (is_one_of(word[i - 1], digits) && is_one_of(word[i] & ~0x20, capitals))
			turns += 2;
		else if (word[i - 1] >= 'a' && word[i - 1] <= 'z' && is_one_of(word[i], capitals))
			turns++;
	return turns >= 2;
}

/* Each mark once. */
std::set<char>
punctuation_of(std::string_view text)
{
	std::set<char> marks;

	for (const char byte : text)
		if (is_one_of(byte, "_:/\\@"))
			marks.insert(byte);
	return marks;
}

} // namespace

bool
is_number(std::string_view cell)
{
	std::string text(trimmed(cell));

	for (const std::string_view sign : {"$", "€", "£", "’", "\u00a0", "\u202f"})
		for (size_t at = 0; (at = text.find(sign)) != std::string::npos;)
			text.erase(at, sign.size());

	std::string_view rest = trimmed(text);

	if (rest.find_first_of("-+(") == 0)
		rest = trimmed(rest.substr(1));
	if (!rest.empty() && is_one_of(rest.back(), "Z%)"))
		rest.remove_suffix(1);
	if (rest.starts_with('.'))
		rest.remove_prefix(1);
	if (const size_t last = rest.find_last_not_of("0123456789+-");
		last < rest.size() - 1 && is_one_of(rest[last], "eE"))
		rest = rest.substr(0, last);
	return rest.find_first_of(digits) == 0 && rest.find_first_not_of("0123456789.,:/ 'T+-") == std::string_view::npos;
}

bool
is_missing(std::string_view cell)
{
	static const std::set<std::string> words = {"",	  "-",	 "?",	 "\\n",	 "#n/a",   "n/a",
												"na", "nan", "none", "null", "unknown"};

	return words.contains(in_lower_case(trimmed(cell)));
}

bool
is_plain_name(std::string_view name)
{
	const auto is_letter = [](char byte) { return (byte & 0x80) != 0 || std::isalpha(byte) != 0 || byte == '_'; };
	const size_t unit = name.find_first_of("([");
	size_t gaps = 0;

	if (unit != std::string_view::npos && is_one_of(name.back(), ")]") && name.size() - unit <= 22)
		name = name.substr(0, name.substr(0, unit).find_last_not_of(' ') + 1);
	if (name.empty() || !is_letter(name[0]))
		return false;
	for (size_t i = 1; i < name.size(); i++)
	{
		if (is_one_of(name[i], " ./") && i + 1 < name.size() && !is_one_of(name[i + 1], " ./"))
			gaps++;
		else if (!is_letter(name[i]) && !is_one_of(name[i], "0123456789#%$-"))
			return false;
	}
	return gaps <= 4;
}

bool
is_usual_name(std::string_view name)
{
	name = trimmed(name);

	const auto is_usual_from = [&](size_t at) {
		return at < name.size() &&
			   is_among(
				   in_lower_case(name.substr(at)),
				   "account address amount bucket city class code country customer date domain email emails file filename from hash host hostname id ids key login mail name "
				   "names number path payload phone price queue ref region sku slug state status title token type uri url urls user username uuid value");
	};

	return name == "?column?" ||
		   (is_plain_name(name) && (is_usual_from(name.find_last_of(" _-") + 1) ||
									is_usual_from(name.find_last_of(capitals)) || name.ends_with("ID")));
}

bool
is_address_or_id(std::string_view cell)
{
	const size_t at = cell.find('@');

	return cell.find("://") != std::string_view::npos ||
		   (at != std::string_view::npos && at > 0 && cell.find('.', at) != std::string_view::npos) ||
		   (cell.size() >= 24 && cell.find_first_not_of("0123456789abcdefABCDEF-") == std::string_view::npos);
}

bool
differ_only_in_digits(std::string one, std::string other)
{
	const auto is_digit = [](char byte) { return is_one_of(byte, digits); };

	return std::erase_if(one, is_digit) > 0 && std::erase_if(other, is_digit) > 0 && one == other;
}

bool
is_built_like(std::string_view cell, const Cells &values)
{
	const auto all = [&](auto holds) { return holds(cell) && std::ranges::all_of(values, holds); };
	const auto has_digit = [](std::string_view value) { return value.find_first_of(digits) != std::string_view::npos; };
	const std::string_view prefix = cell.substr(0, cell.find_first_of("_-:") + 1);

	if (values.empty() || cell.empty())
		return false;
	/* "user.mail" above addresses, and "md5sum" above hashes */
	if (is_plain_name(cell) && std::ranges::none_of(values, [&](std::string_view value) {
			return value.size() < 3 * cell.size() && punctuation_of(value) == punctuation_of(cell);
		}))
		return false;
	if (all([](std::string_view value) {
			return value.find_first_of("./\\@") < value.size() - 1 && value.find(' ') == std::string_view::npos &&
				   !is_number(value);
		}))
		return true;
	if (!prefix.empty() && all([&](std::string_view value) { return value.starts_with(prefix); }))
		return true;
	/* "address2" and "sha256" are names */
	if (has_digit(cell.substr(0, cell.find_last_not_of(digits))) && all(has_digit))
		return true;
	if (looks_generated(cell) && (has_digit(cell) || cell.size() == values[0].size()) &&
		2 * std::ranges::count_if(values, looks_generated) >= std::ssize(values))
		return true;
	return values.size() > 1 && all([&](std::string_view value) {
			   return value.size() == cell.size() &&
					  (has_digit(cell) ? has_digit(value)
									   : value.find_first_not_of(capitals) == std::string_view::npos);
		   });
}

bool
is_rule(const Cells &cells)
{
	const auto is_drawn = [](std::string_view cell) {
		return cell.find_first_not_of("-+: ") == std::string_view::npos;
	};
	const auto is_long = [](std::string_view cell) { return cell.find("---") != std::string_view::npos; };

	return std::all_of(cells.begin(), cells.end(), is_drawn) && std::any_of(cells.begin(), cells.end(), is_long);
}

bool
is_row_count(const Cells &cells)
{
	if (cells.size() != 1 || !cells[0].starts_with('('))
		return false;

	const std::string_view words = cells[0].substr(std::min(cells[0].find_first_not_of(digits, 1), cells[0].size()));

	return words == " row)" || words == " rows)" || words == " row affected)" || words == " rows affected)";
}

bool
is_listing(const std::vector<std::string> &names)
{
	const auto has = [&](const char *name) { return std::ranges::find(names, name) != names.end(); };

	return has("message_id") && has("message") &&
		   (has("dead_id") || (has("payload") && (has("enqueued_at") || has("timer_key"))));
}

std::string
clean_name(std::string_view cell)
{
	std::string name;

	while (!cell.empty())
	{
		const size_t invisible = cell.starts_with(byte_order_mark) ? 3 : cell.starts_with("\u00a0") ? 2 : 0;

		if (invisible == 0 && !is_one_of(cell[0], white_space))
			name += cell[0];
		else if (invisible != 3 && !name.ends_with(' '))
			name += ' ';
		cell.remove_prefix(std::max<size_t>(invisible, 1));
	}
	return std::string(trimmed(name));
}

} // namespace queen::cli
