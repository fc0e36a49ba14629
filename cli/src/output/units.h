/*
 * units.h: numbers, sizes and times as people read them.
 */
#ifndef QUEEN_CLI_OUTPUT_UNITS_H
#define QUEEN_CLI_OUTPUT_UNITS_H

#include <cstdint>
#include <string>
#include <string_view>

namespace queen::cli
{

/* 1,234,567 */
std::string human_count(std::int64_t count);

/* "1 job", "1,200 jobs". Without a plural, an s is appended. */
std::string counted(std::int64_t count, std::string_view singular, std::string_view plural = {});

/* For rates and axes: 0.25, 12.5, 999, 1.2k, 35M */
std::string human_number(double number);

/* "12 bytes", "1.5 kB", "320 MB", in multiples of 1024 like pg_size_pretty. */
std::string human_size(std::int64_t bytes);

/* 0.6ms, 250ms, 4.2s, 42s, "3m 20s", "2h 5m", "3d 4h" */
std::string human_duration(double seconds);

/* "3m ago" or, if the age is negative, "in 2h". */
std::string human_age(double seconds);

} // namespace queen::cli

#endif
