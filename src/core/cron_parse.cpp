/*
 * cron_parse.cpp: parses a recurring timer's rule. README.md has the grammar.
 */
#include "core/cron.h"

namespace queen::core
{

namespace
{

struct FieldRule
{
	CronField field;
	std::uint8_t low;
	std::uint8_t high;	  /* the end of "*"; also limits the step */
	std::uint8_t highest; /* the largest valid value: 7 also means Sunday */
	const char *names;	  /* three letters each, starting at low */
};

constexpr int fields = 5;
constexpr FieldRule field_rules[fields] = {
	{CronField::minute, 0, 59, 59, ""},
	{CronField::hour, 0, 23, 23, ""},
	{CronField::day, 1, 31, 31, ""},
	{CronField::month, 1, 12, 12, "janfebmaraprmayjunjulaugsepoctnovdec"},
	{CronField::weekday, 0, 6, 7, "sunmontuewedthufrisat"},
};

struct FieldSet
{
	std::uint64_t bits;
	bool star; /* the field contains a "*" */
};

constexpr bool
is_blank(char c) noexcept
{
	return c == ' ' || c == '\t';
}

constexpr bool
is_digit(char c) noexcept
{
	return c >= '0' && c <= '9';
}

/* A letter in lower case, else 0. */
constexpr char
letter(char c) noexcept
{
	if (c >= 'A' && c <= 'Z')
		c = static_cast<char>(c - 'A' + 'a');
	return c >= 'a' && c <= 'z' ? c : '\0';
}

/* Reads a text from left to right, and records where parsing failed. */
class Scanner
{
  public:
	Scanner(std::string_view text, CronError &error) noexcept : text_(text), error_(error)
	{
	}

	/* The current byte, or 0 at the end. No valid rule contains a 0. */
	char
	peek() const noexcept
	{
		return at_ < text_.size() ? text_[at_] : '\0';
	}

	bool
	at_end() const noexcept
	{
		return at_ == text_.size();
	}

	std::size_t
	position() const noexcept
	{
		return at_;
	}

	bool
	take(char c) noexcept
	{
		if (at_end() || text_[at_] != c)
			return false;
		at_++;
		return true;
	}

	bool
	take_last() noexcept
	{
		return take('L') || take('l');
	}

	void
	skip_blanks() noexcept
	{
		while (is_blank(peek()))
			at_++;
	}

	/* Consume digits. The result saturates at most + 1. */
	std::int64_t
	number(std::int64_t most) noexcept
	{
		std::int64_t value = 0;

		for (; is_digit(peek()); at_++)
		{
			value = value * 10 + (peek() - '0');
			if (value > most)
				value = most + 1;
		}
		return value;
	}

	/* Consume a word, and return its index among names of `length` letters each, or -1. */
	int
	name(const char *names, std::size_t length) noexcept
	{
		const std::size_t begin = at_;

		while (letter(peek()) != '\0')
			at_++;
		if (at_ - begin != length)
			return -1;
		for (int n = 0; *names != '\0'; n++, names += length)
		{
			std::size_t same = 0;

			while (same < length && letter(text_[begin + same]) == names[same])
				same++;
			if (same == length)
				return n;
		}
		return -1;
	}

	bool
	fail(CronReason reason, CronField field, std::size_t position) noexcept
	{
		error_ = {reason, field, position};
		return false;
	}

  private:
	std::string_view text_;
	CronError &error_;
	std::size_t at_ = 0;
};

/* Parse a number or name. `first` is the start of the range that it ends, if any: "sun" after another day is 7. */
bool
parse_value(Scanner &in, const FieldRule &rule, int first, int &value) noexcept
{
	const std::size_t begin = in.position();

	if (is_digit(in.peek()))
	{
		value = static_cast<int>(in.number(rule.highest));
		if (value < rule.low || value > rule.highest)
			return in.fail(CronReason::out_of_range, rule.field, begin);
		return true;
	}
	if (letter(in.peek()) == '\0')
		return in.fail(CronReason::expected_value, rule.field, begin);
	value = in.name(rule.names, 3);
	if (value < 0)
		return in.fail(CronReason::unknown_name, rule.field, begin);
	value += rule.low;
	if (rule.field == CronField::weekday && value == 0 && first > 0)
		value = 7;
	return true;
}

/* Parse what follows the "#" of "fri#2" or "fri#L". */
bool
parse_week(Scanner &in, int weekday, FieldSet &set) noexcept
{
	const std::size_t begin = in.position();
	const bool is_last = in.take_last();
	const int week = is_last ? cron_last_week : static_cast<int>(in.number(5));

	if (!is_last && (week < 1 || week > 5))
		return in.fail(CronReason::bad_week, CronField::weekday, begin);
	set.bits |= std::uint64_t{1} << (8 * week + weekday % 7);
	return true;
}

/* Parse "a", "*[/step]", "a-b[/step]", "L" or "a#week". */
bool
parse_item(Scanner &in, const FieldRule &rule, FieldSet &set) noexcept
{
	const std::size_t begin = in.position();
	int first = rule.low;
	int last = rule.high;
	int step = 1;
	bool range = true;

	if (rule.field == CronField::day && in.take_last())
	{
		set.bits |= 1;
		return true;
	}
	if (in.take('*'))
		set.star = true;
	else
	{
		if (!parse_value(in, rule, 0, first))
			return false;
		if (rule.field == CronField::weekday && in.take('#'))
			return parse_week(in, first, set);
		last = first;
		range = in.take('-');
		if (range && !parse_value(in, rule, first, last))
			return false;
		if (last < first)
			return in.fail(CronReason::reversed_range, rule.field, begin);
	}

	const std::size_t slash = in.position();
	if (in.take('/'))
	{
		if (!range)
			return in.fail(CronReason::step_without_range, rule.field, slash);
		/* every 60 minutes is hourly, as it says; every 90 would be hourly, too, which is surely a mistake */
		const int values = rule.high - rule.low + 1;

		step = static_cast<int>(in.number(values));
		if (step < 1 || step > values)
			return in.fail(CronReason::bad_step, rule.field, slash + 1);
	}
	for (int value = first; value <= last; value += step)
		set.bits |= std::uint64_t{1} << value;
	return true;
}

bool
parse_field(Scanner &in, const FieldRule &rule, FieldSet &set) noexcept
{
	set = {0, false};
	do
	{
		if (!parse_item(in, rule, set))
			return false;
	} while (in.take(','));
	if (!in.at_end() && !is_blank(in.peek()))
		return in.fail(CronReason::unexpected_character, rule.field, in.position());
	return true;
}

constexpr std::uint64_t
all_of(const FieldRule &rule) noexcept
{
	return (std::uint64_t{2} << rule.high) - (std::uint64_t{1} << rule.low);
}

/* Does any year have a matching day? Every date, even 29 February, falls on every weekday eventually. */
bool
matches_ever(const CronSpec &spec) noexcept
{
	constexpr std::uint8_t longest[13] = {0, 31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};

	if (spec.either_day)
		return true;
	for (int month = 1; month <= 12; month++)
		if ((spec.months >> month & 1) != 0 && (spec.days & ((2u << longest[month]) - 1)) != 0)
			return true;
	return false;
}

CronSpec
spec_of(const FieldSet (&set)[fields]) noexcept
{
	const std::uint64_t weekdays = (set[4].bits & ~std::uint64_t{0x80}) | (set[4].bits >> 7 & 1);
	const bool each_hour = set[1].bits == all_of(field_rules[1]);

	return {0,
			set[0].bits,
			static_cast<std::uint32_t>(set[1].bits),
			static_cast<std::uint32_t>(set[2].bits),
			static_cast<std::uint16_t>(set[3].bits),
			weekdays,
			!set[2].star && !set[4].star,
			each_hour || (set[0].star && set[1].star)};
}

bool
parse_fields(Scanner &in, CronSpec &spec) noexcept
{
	FieldSet set[fields];

	for (int i = 0; i < fields; i++)
	{
		in.skip_blanks();
		if (in.at_end())
			return in.fail(CronReason::missing_field, field_rules[i].field, in.position());
		if (!parse_field(in, field_rules[i], set[i]))
			return false;
	}
	in.skip_blanks();
	if (!in.at_end())
		return in.fail(CronReason::extra_field, CronField::whole, in.position());

	/* both would have to match, which they may never do */
	if (set[4].bits > 0xff && set[2].star && set[2].bits != all_of(field_rules[2]))
		return in.fail(CronReason::bad_week, CronField::whole, 0);

	const CronSpec parsed = spec_of(set);
	if (!matches_ever(parsed))
		return in.fail(CronReason::never_matches, CronField::whole, 0);
	spec = parsed;
	return true;
}

/* "1h30m": numbers with units, the larger unit first. */
bool
parse_interval(Scanner &in, CronSpec &spec) noexcept
{
	constexpr char units[] = {'d', 'h', 'm', 's'};
	constexpr std::int64_t seconds[] = {86400, 3600, 60, 1};
	const std::size_t begin = in.position();
	std::int64_t total = 0;
	std::size_t unit = 0;

	do
	{
		if (!is_digit(in.peek()))
			return in.fail(CronReason::bad_interval, CronField::whole, in.position());
		const std::int64_t count = in.number(cron_longest_interval);
		while (unit < 4 && units[unit] != letter(in.peek()))
			unit++;
		if (unit == 4)
			return in.fail(CronReason::bad_interval, CronField::whole, in.position());
		in.take(in.peek());
		total += count * seconds[unit++];
	} while (!in.at_end() && !is_blank(in.peek()));

	if (total < 1 || total > cron_longest_interval)
		return in.fail(CronReason::interval_out_of_range, CronField::whole, begin);
	in.skip_blanks();
	if (!in.at_end())
		return in.fail(CronReason::unexpected_character, CronField::whole, in.position());
	spec = {total, 0, 0, 0, 0, 0, false, false};
	return true;
}

struct Nickname
{
	std::string_view name;
	std::string_view fields;
};

constexpr Nickname nicknames[] = {
	{"hourly", "0 * * * *"},  {"daily", "0 0 * * *"},  {"midnight", "0 0 * * *"}, {"weekly", "0 0 * * 0"},
	{"monthly", "0 0 1 * *"}, {"yearly", "0 0 1 1 *"}, {"annually", "0 0 1 1 *"},
};

/* Parse what follows an "@". */
bool
parse_nickname(Scanner &in, CronSpec &spec, CronError &error) noexcept
{
	const std::size_t begin = in.position();

	for (const Nickname &nickname : nicknames)
	{
		Scanner word = in;

		if (word.name(nickname.name.data(), nickname.name.size()) != 0)
			continue;
		word.skip_blanks();
		if (!word.at_end())
			return word.fail(CronReason::unexpected_character, CronField::whole, word.position());
		Scanner rule(nickname.fields, error);
		return parse_fields(rule, spec);
	}
	if (in.name("every", 5) != 0)
		return in.fail(CronReason::unknown_nickname, CronField::whole, begin);
	if (!is_blank(in.peek()))
		return in.fail(CronReason::bad_interval, CronField::whole, in.position());
	in.skip_blanks();
	return parse_interval(in, spec);
}

} // namespace

bool
cron_parse(std::string_view text, CronSpec &spec, CronError &error) noexcept
{
	Scanner in(text, error);

	in.skip_blanks();
	return in.take('@') ? parse_nickname(in, spec, error) : parse_fields(in, spec);
}

} // namespace queen::core
