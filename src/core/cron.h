/*
 * cron.h: parses the rules of recurring timers, and finds their next occurrence in a time zone.
 *
 * A rule is five fields, a nickname such as @daily, or "@every 1h30m". README.md has the grammar and the treatment of
 * skipped and repeated hours. The caller supplies the zone as a function. Any text and any zone are safe.
 */
#ifndef QUEEN_CORE_CRON_H
#define QUEEN_CORE_CRON_H

#include <string_view>

#include "core/types.h"

namespace queen::core
{

/* Stands for "L" among the weeks of a month. */
inline constexpr int cron_last_week = 6;

/* A parsed rule. Bit n of a set represents the value n. */
struct CronSpec
{
	std::int64_t every; /* the seconds of @every; 0: use the sets */
	std::uint64_t minutes;
	std::uint32_t hours;
	std::uint32_t days; /* bit 0: the last of the month */
	std::uint16_t months;
	std::uint64_t weekdays; /* bit 0: Sunday; byte 0 holds for every week, and byte n for "#n" */
	bool either_day;		/* days or weekdays must match; if false, both must */
	bool elapsed;			/* fires twice in a repeated hour, and not for a skipped one */

	bool operator==(const CronSpec &) const = default;
};

enum class CronField : std::uint8_t
{
	whole, /* no particular field */
	minute,
	hour,
	day,
	month,
	weekday,
};

enum class CronReason : std::uint8_t
{
	missing_field,
	extra_field,
	expected_value,
	unexpected_character,
	unknown_name,
	out_of_range,
	reversed_range,
	step_without_range,
	bad_step,
	bad_week,
	never_matches,
	unknown_nickname,
	bad_interval,
	interval_out_of_range,
};

struct CronError
{
	CronReason reason;
	CronField field;
	std::size_t position; /* offset of the offending byte, or the text's length */
};

/* Text for error messages. */
const char *cron_reason_text(CronReason reason) noexcept;
const char *cron_field_name(CronField field) noexcept;

inline constexpr std::int64_t cron_longest_interval = std::int64_t{366} * 86400;

/* Parse a rule. On success only spec is written, on failure only error. */
bool cron_parse(std::string_view text, CronSpec &spec, CronError &error) noexcept;

/*
 * Returns a zone's UTC offset in seconds at an instant. Must not raise. We assume that offsets are within
 * cron_largest_offset and change at most once in 48 hours. In tzdata 2025b no offset exceeds 16 hours, and changes are
 * at least 95 hours apart.
 */
using CronOffsetAt = std::int32_t (*)(void *zone, std::int64_t utc) noexcept;
inline constexpr std::int64_t cron_largest_offset = 86400;

/* The range of PostgreSQL's timestamps, 4714 BC to AD 294276, in Unix seconds. */
inline constexpr std::int64_t cron_first_second = -210866803200;
inline constexpr std::int64_t cron_last_second = 9224318015999;

/* How far ahead to search. The longest possible gap is 40 years: a fifth Friday in February. */
inline constexpr std::int64_t cron_horizon = std::int64_t{50} * 366 * 86400;

/*
 * Find the first occurrence later than `after`. Returns false if there is none within the horizon, or if an argument or
 * the result is out of range. Only @every uses the anchor, and it ignores the zone. A zone that changes too often may
 * lose occurrences, but next > after always holds.
 */
bool cron_next(const CronSpec &spec, std::int64_t after, std::int64_t anchor, CronOffsetAt offset_at, void *zone,
			   std::int64_t &next) noexcept;

} // namespace queen::core

#endif
