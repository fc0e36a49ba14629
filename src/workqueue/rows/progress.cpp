/*
 * progress.cpp: see progress.h.
 *
 * Raises. No locks. Runs in backends and in the keeper.
 */
#include "workqueue/rows/progress.h"

#include "server/calls/json.h"
#include "server/calls/json_fields.h"

namespace queen
{

namespace
{

constexpr const char *progress_header = "queen_progress";
constexpr const char *interruptions_header = "queen_interruptions";
constexpr int max_progress_characters = 200;
constexpr double max_progress_number = 1e18;
constexpr int64 unix_epoch = (int64) (UNIX_EPOCH_JDATE - POSTGRES_EPOCH_JDATE) * USECS_PER_DAY;

/* Negative unless it is a number in the range. */
double
progress_number(const JsonbValue *value)
{
	const double number = json_float_of(value, -1);

	return number <= max_progress_number ? number : -1;
}

} // namespace

const char *
progress_checked(Jsonb *reported)
{
	constexpr JsonField fields[] = {{"done", JSONBOID}, {"total", JSONBOID}, {"text", TEXTOID}};
	NullableDatum given[lengthof(fields)];
	StringInfoData out;

	json_object_read(reported, "progress", fields, given);
	initStringInfo(&out);
	appendStringInfo(&out, "{\"at\": %lld", (long long) (GetCurrentTimestamp() - unix_epoch) / 1000);
	for (const int i : {0, 1})
	{
		const double number = progress_number(jsonb_member(reported, fields[i].name));

		if (!given[i].isnull && number < 0)
			raise_invalid(errmsg("\"%s\" of a progress must be a number from 0 to 1e18", fields[i].name));
		if (!given[i].isnull)
			appendStringInfo(&out, ", \"%s\": %.15g", fields[i].name, number);
	}
	if (!given[2].isnull)
	{
		char *words = TextDatumGetCString(given[2].value);

		words[pg_mbcharcliplen(words, (int) strlen(words), max_progress_characters)] = '\0';
		appendStringInfo(&out, ", \"text\": %s", json_string(words));
	}
	appendStringInfoChar(&out, '}');
	return out.data;
}

void
progress_set(MessageRow *row, const char *progress)
{
	row->values[message_col_headers] = JsonbPGetDatum(jsonb_with(message_row_headers(row), progress_header, progress));
	row->nulls[message_col_headers] = false;
}

TimestampTz
progress_reported_at(const MessageRow *row)
{
	JsonbValue *progress = jsonb_member(message_row_headers(row), progress_header);
	const double at = progress != nullptr ? progress_number(jsonb_member(JsonbValueToJsonb(progress), "at")) : -1;

	/* a sender may have set the header, too */
	return at < 0 || at * 1000 > (double) (GetCurrentTimestamp() - unix_epoch) ? DT_NOBEGIN
																			   : (int64) at * 1000 + unix_epoch;
}

int32
interruptions_of(const MessageRow *row)
{
	/* each one is an uncounted delivery, so most jobs need no look at their headers */
	if (row->returns.uncounted == 0)
		return 0;
	return (int32) std::clamp(progress_number(jsonb_member(message_row_headers(row), interruptions_header)), 0.0, 1e9);
}

void
interruptions_add(MessageRow *row)
{
	row->values[message_col_headers] = JsonbPGetDatum(
		jsonb_with(message_row_headers(row), interruptions_header, psprintf("%d", interruptions_of(row) + 1)));
	row->nulls[message_col_headers] = false;
}

bool
interruptions_forget(MessageRow *row)
{
	if (interruptions_of(row) == 0)
		return false;
	row->values[message_col_headers] = JsonbPGetDatum(jsonb_without(message_row_headers(row), interruptions_header));
	return true;
}

} // namespace queen
