/*
 * typed_time.h: a time as a person types it, for commands and pages alike.
 */
#ifndef QUEEN_CLI_QUERIES_TYPED_TIME_H
#define QUEEN_CLI_QUERIES_TYPED_TIME_H

#include "db/connection.h"

namespace queen::cli::queries
{

inline constexpr const char *time_examples =
	"\"2027-01-31 14:00\", 14:00 or today, or an age such as 2h or \"7 days ago\"";

/* Throws UsageError for a duration such as 3M, which the server would read as minutes. */
void refuse_capital_m(std::string_view typed);

/*
 * The server's text of that time, or nothing if it is none. An age counts back from now, or from the given time.
 *
 * zone replaces the session's. It is a name, then a space and the same zone as an offset, since browsers know names that
 * a server lacks. Outside a transaction only, if there is a zone.
 */
OptionalText read_time(Connection &db, std::string_view typed, const OptionalText &now = {},
					   const OptionalText &zone = {});

} // namespace queen::cli::queries

#endif
