/*
 * cron_next.cpp: finds a rule's next occurrence. README.md explains skipped and repeated hours.
 *
 * A label is a local wall-clock time, in seconds since 1970. The calendar alone decides which labels match; they are
 * searched by month, day and hour, never minute by minute. The zone decides when its clocks show a label.
 */
#include "core/cron.h"

#include <bit>

namespace queen::core
{

namespace
{

constexpr std::int64_t day_seconds = 86400;
constexpr std::int64_t day_minutes = 1440;

/* A zone changes at most once in this time, and both occurrences of a repeated label fall within it. */
constexpr std::int64_t window = 2 * cron_largest_offset;

/* Limits the periods of constant offset that one search examines. No real zone reaches it. */
constexpr int max_parts = 100;

/* ---- the calendar ---- */

constexpr std::int64_t
floor_div(std::int64_t a, std::int64_t b) noexcept
{
	return a / b - (a % b < 0 ? 1 : 0);
}

constexpr bool
is_leap(std::int64_t year) noexcept
{
	return year % 4 == 0 && (year % 100 != 0 || year % 400 == 0);
}

constexpr int
days_of_month(std::int64_t year, int month) noexcept
{
	constexpr std::uint8_t days[13] = {0, 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};

	return month == 2 && is_leap(year) ? 29 : days[month];
}

/* The day number of a year's 1 January, counted from 1970. */
constexpr std::int64_t
year_start(std::int64_t year) noexcept
{
	const std::int64_t before = year - 1;

	return 365 * (year - 1970) + floor_div(before, 4) - floor_div(before, 100) + floor_div(before, 400) - 477;
}
static_assert(year_start(1970) == 0 && year_start(1973) == 1096 && year_start(2000) == 10957);
static_assert(year_start(-4713) == cron_first_second / day_seconds - 327);

/* A calendar month, with the day number of its first day. */
struct Month
{
	std::int64_t year;
	int month;
	std::int64_t first;

	/* The month that a day is in. */
	explicit Month(std::int64_t day) noexcept : year(1970 + floor_div(day * 400, 146097)), month(1)
	{
		if (year_start(year) > day)
			year--;
		else if (year_start(year + 1) <= day)
			year++;
		first = year_start(year);
		while (first + length() <= day)
			step();
	}

	int
	length() const noexcept
	{
		return days_of_month(year, month);
	}

	void
	step() noexcept
	{
		first += length();
		if (++month > 12)
		{
			month = 1;
			year++;
		}
	}
};

/* The days of a month that match; bit n stands for day n. */
std::uint32_t
days_that_match(const CronSpec &spec, const Month &month) noexcept
{
	if ((spec.months >> month.month & 1) == 0)
		return 0;

	/* rotate the weekdays to start at day 1, then repeat them; 1 January 1970 was a Thursday */
	const std::int64_t weekday = month.first + 4 - floor_div(month.first + 4, 7) * 7;
	const auto days_of = [&](int week) {
		const std::uint64_t set = spec.weekdays >> (8 * week) & 0x7f;

		return ((set >> weekday | set << (7 - weekday)) & 0x7f) * 0x10204081 << 1;
	};
	const std::uint64_t by_date = spec.days | std::uint64_t{spec.days & 1} << month.length();
	const std::uint64_t valid_days = (std::uint64_t{2} << month.length()) - 2;
	std::uint64_t by_weekday = days_of(0);

	for (int week = 1; week <= cron_last_week; week++)
		by_weekday |= days_of(week) & std::uint64_t{0x7f} << ((week == cron_last_week ? month.length() : 7 * week) - 6);
	return static_cast<std::uint32_t>((spec.either_day ? by_date | by_weekday : by_date & by_weekday) & valid_days);
}

/* Find the first matching day in [day, last]. */
bool
first_day(const CronSpec &spec, std::int64_t day, std::int64_t last, std::int64_t &found) noexcept
{
	for (Month month(day); month.first <= last; month.step())
	{
		std::uint32_t days = days_that_match(spec, month);

		if (day > month.first)
			days &= ~std::uint32_t{0} << (day - month.first + 1);
		if (days != 0)
		{
			found = month.first + std::countr_zero(days) - 1;
			return found <= last;
		}
	}
	return false;
}

/* The first matching minute of the day at or after `minute`, or -1. */
std::int64_t
first_minute(const CronSpec &spec, std::int64_t minute) noexcept
{
	const std::int64_t hour = minute / 60;
	const std::uint64_t minutes = spec.minutes >> minute % 60 << minute % 60;

	if ((spec.hours >> hour & 1) != 0 && minutes != 0)
		return hour * 60 + std::countr_zero(minutes);

	const std::uint64_t hours = std::uint64_t{spec.hours} >> (hour + 1) << (hour + 1);
	return hours == 0 ? -1 : std::countr_zero(hours) * 60 + std::countr_zero(spec.minutes);
}

/* Find the first matching label in [label, last]. */
bool
first_label(const CronSpec &spec, std::int64_t label, std::int64_t last, std::int64_t &found) noexcept
{
	const std::int64_t minute = floor_div(label + 59, 60);
	const std::int64_t today = floor_div(minute, day_minutes);
	const std::int64_t last_day = floor_div(last, day_seconds);
	std::int64_t day;

	if (!first_day(spec, today, last_day, day))
		return false;
	std::int64_t at = first_minute(spec, day == today ? minute - today * day_minutes : 0);
	if (at < 0)
	{
		if (!first_day(spec, today + 1, last_day, day))
			return false;
		at = first_minute(spec, 0);
	}
	found = day * day_seconds + at * 60;
	return found <= last;
}

/* ---- the zone ---- */

struct Zone
{
	CronOffsetAt offset_at;
	void *zone;

	std::int64_t
	offset(std::int64_t utc) const noexcept
	{
		const std::int64_t offset = offset_at(zone, utc);

		return offset < -cron_largest_offset  ? -cron_largest_offset
			   : offset > cron_largest_offset ? cron_largest_offset
											  : offset;
	}

	/* Binary search for the first second in (before, after] that has a different offset. */
	std::int64_t
	change(std::int64_t before, std::int64_t after, std::int64_t offset_before) const noexcept
	{
		while (after - before > 1)
		{
			const std::int64_t middle = before + (after - before) / 2;

			if (offset(middle) == offset_before)
				before = middle;
			else
				after = middle;
		}
		return after;
	}
};

/* The latest label shown or skipped so far. During a repeated hour, this is ahead of the clocks. */
std::int64_t
latest_label(const Zone &zone, std::int64_t utc) noexcept
{
	const std::int64_t before = zone.offset(utc - window);
	const std::int64_t now = zone.offset(utc);

	if (before <= now)
		return utc + now;
	const std::int64_t end = zone.change(utc - window, utc, before) - 1 + before;
	return end > utc + now ? end : utc + now;
}

/* The first second at which the clocks show a label or a later one. */
std::int64_t
first_reached(const Zone &zone, std::int64_t label) noexcept
{
	const std::int64_t from = label - cron_largest_offset;
	const std::int64_t to = label + cron_largest_offset;
	const std::int64_t before = zone.offset(from);
	const std::int64_t after = zone.offset(to);

	if (before == after)
		return label - before;
	const std::int64_t change = zone.change(from, to, before);
	if (label - before < change)
		return label - before;
	/* a skipped label is reached at the change */
	return label - after > change ? label - after : change;
}

/* ---- the two kinds of rules ---- */

/* A matching label fires when the clocks first reach or pass it. */
bool
next_by_clock(const CronSpec &spec, std::int64_t after, std::int64_t last, const Zone &zone,
			  std::int64_t &found) noexcept
{
	std::int64_t label;

	if (!first_label(spec, latest_label(zone, after) + 1, last, label))
		return false;
	found = first_reached(zone, label);
	if (found > after)
		return true;
	/* the zone changes too often: skip to labels that are later than `after` at any offset */
	if (!first_label(spec, after + cron_largest_offset + 1, last, label))
		return false;
	found = first_reached(zone, label);
	return true;
}

/* A matching label fires whenever the clocks show it. */
bool
next_by_elapsed_time(const CronSpec &spec, std::int64_t after, std::int64_t last, const Zone &zone,
					 std::int64_t &found) noexcept
{
	std::int64_t from = after + 1;

	for (int part = 0; part < max_parts; part++)
	{
		const std::int64_t offset = zone.offset(from);
		std::int64_t label;

		if (!first_label(spec, from + offset, last, label))
			return false;
		found = label - offset;

		const std::int64_t to = found < from + window ? found : from + window;
		if (zone.offset(to) != offset)
			from = zone.change(from, to, offset);
		else if (to == found)
			return true;
		else
		{
			/* no matching label can be shown until a day before this one */
			const std::int64_t near = label - cron_largest_offset;
			from = near > to ? near : to;
		}
	}
	return false;
}

constexpr bool
in_range(std::int64_t second) noexcept
{
	return second >= cron_first_second && second <= cron_last_second;
}

} // namespace

bool
cron_next(const CronSpec &spec, std::int64_t after, std::int64_t anchor, CronOffsetAt offset_at, void *zone,
		  std::int64_t &next) noexcept
{
	std::int64_t found = 0;

	if (!in_range(after) || !in_range(anchor))
		return false;
	if (spec.every > 0)
		found = anchor + (floor_div(after - anchor, spec.every) + 1) * spec.every;
	else
	{
		const std::int64_t last = after + cron_horizon;
		const Zone asked{offset_at, zone};

		if (spec.elapsed ? !next_by_elapsed_time(spec, after, last, asked, found)
						 : !next_by_clock(spec, after, last, asked, found))
			return false;
	}
	if (!in_range(found))
		return false;
	next = found;
	return true;
}

} // namespace queen::core
