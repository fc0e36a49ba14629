/*
 * values.h: the server's values as JSON and as CSV, whatever IntervalStyle and bytea_output are.
 */
#ifndef QUEEN_CLI_OUTPUT_VALUES_H
#define QUEEN_CLI_OUTPUT_VALUES_H

#include "db/result.h"

namespace queen::cli
{

enum class ValueKind
{
	text,
	boolean,
	integer,
	fraction,
	json,
	time,
	interval,
	bytes,
	uuid,
};

struct ValueType
{
	explicit ValueType(Oid type);

	ValueKind kind = ValueKind::text;
	bool is_array = false;
};

/* These take the server's text of a timestamptz. */
std::string iso_time(std::string_view time);
double epoch_of(std::string_view time);
double seconds_since(std::string_view time);

/* "2026-12-26 12:13:10+00": in the session's time zone, without the fraction. */
std::string short_time(std::string_view time);

/* Takes the server's text of an interval. A month counts as 30 days, as it does when the server compares. */
double seconds_of(std::string_view interval);

/* Times are ISO 8601, intervals are seconds, and bytes are "\x" and hexadecimal digits. */
void append_json(std::string &out, const Cell &cell, ValueType type);

/* The same without JSON's quotes. Null is empty. */
std::string plain_text(const Cell &cell, ValueType type);

/* Quoted if need be. What a spreadsheet would take for a formula gets an apostrophe in front. */
void append_csv_field(std::string &out, std::string_view text);

/* The server's text of a jsonb value on several lines. What fits into width stays on one. */
std::string indented_json(std::string_view json, size_t width = 72);

} // namespace queen::cli

#endif
