/*
 * recurrence.cpp: when a rule is due. See recurrence.h.
 *
 * Raises, unless the header says otherwise. Takes no locks. Runs in backends and in the pulse.
 */
#include "timers/recurrence.h"

namespace queen
{

namespace
{

constexpr int max_cron_bytes = 1000;
constexpr int64 epoch_seconds = (int64) (POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE) * SECS_PER_DAY;

/* Seconds since 1970, rounded down. */
int64
seconds_of(TimestampTz at)
{
	const int64 seconds = at / USECS_PER_SEC;

	return seconds - (at % USECS_PER_SEC < 0) + epoch_seconds;
}

std::int32_t
offset_at(void *zone, std::int64_t utc) noexcept
{
	const pg_time_t at = utc;
	const pg_tm *local = pg_localtime(&at, (const pg_tz *) zone);

	/* null: a year that the server's calendar does not have */
	return local == nullptr ? 0 : (std::int32_t) local->tm_gmtoff;
}

/*
 * pg_tzset accepts any "ABC5" as an offset, and west of Greenwich at that. Such names contain a digit, and few real
 * zones do, so only names with a digit are looked up in the server's time zone data.
 */
bool
may_be_named_zone(const char *name)
{
	bool found = false;
	pg_tzenum *all;

	if (strpbrk(name, "0123456789") == nullptr)
		return true;
	all = pg_tzenumerate_start();
	while (pg_tz *zone = pg_tzenumerate_next(all))
		if (!found)
			found = pg_strcasecmp(pg_get_timezone_name(zone), name) == 0;
	pg_tzenumerate_end(all);
	return found;
}

} // namespace

void
recurrence_arguments(const text *cron, Name timezone, TimestampTz anchor, Recurrence *recurrence)
{
	const int size = (int) VARSIZE_ANY_EXHDR(cron);
	const char *zone_name = name_to_cstring(timezone);
	core::CronError error = {};

	if (size > max_cron_bytes)
		raise_invalid(errmsg("cron rule is too long"), errdetail("It has %d bytes.", size),
					  errhint("Cron rules can have up to %d bytes.", max_cron_bytes));
	if (!core::cron_parse({VARDATA_ANY(cron), VARSIZE_ANY_EXHDR(cron)}, recurrence->spec, error))
		raise_invalid(
			errmsg("invalid cron rule \"%s\"", text_to_cstring(cron)),
			error.reason == core::CronReason::never_matches
				? errdetail("%s", core::cron_reason_text(error.reason))
				: errdetail("Byte %zu, %s: %s", error.position + 1, core::cron_field_name(error.field),
							core::cron_reason_text(error.reason)),
			errhint("For example \"30 2 * * *\" (each day at 2:30), \"*/5 * * * mon-fri\", @hourly, @every 90s."));
	recurrence->zone = may_be_named_zone(zone_name) ? pg_tzset(zone_name) : nullptr;
	if (recurrence->zone == nullptr || !pg_tz_acceptable(recurrence->zone))
		raise_invalid(errmsg("time zone \"%s\" not recognized", zone_name),
					  errhint("The view pg_timezone_names lists the valid ones."));
	recurrence->anchor = anchor;
}

bool
recurrence_of_rule(const RuleRow *rule, Recurrence *recurrence)
{
	const text *cron = DatumGetTextPP(rule->values[rule_col_cron]);
	core::CronError error = {};
	const bool parsed = core::cron_parse({VARDATA_ANY(cron), VARSIZE_ANY_EXHDR(cron)}, recurrence->spec, error);

	recurrence->zone = pg_tzset(TextDatumGetCString(rule->values[rule_col_timezone]));
	recurrence->anchor = DatumGetTimestampTz(rule->values[rule_col_anchor_at]);
	return parsed && recurrence->zone != nullptr;
}

bool
recurrence_next(const Recurrence *recurrence, TimestampTz after, TimestampTz *next)
{
	std::int64_t seconds;

	if (!core::cron_next(recurrence->spec, seconds_of(after), seconds_of(recurrence->anchor), offset_at,
						 recurrence->zone, seconds))
		return false;
	*next = (seconds - epoch_seconds) * USECS_PER_SEC;
	return true;
}

TimestampTz
recurrence_skip(const Recurrence *recurrence, TimestampTz first, int32 ahead)
{
	while (ahead > 0 && recurrence_next(recurrence, first, &first))
		ahead--;
	return first;
}

} // namespace queen
