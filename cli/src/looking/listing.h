/*
 * listing.h: what ls, search and tail share: the options that select messages, and printing those.
 */
#ifndef QUEEN_CLI_LOOKING_LISTING_H
#define QUEEN_CLI_LOOKING_LISTING_H

#include "output/rows.h"
#include "queries/messages.h"

namespace queen::cli
{

inline constexpr Option search_option = {"search", 's', "TEXT",
										 "with these words or numbers in the content, as for \"queen search\""};

/* The given options, and then those that select by state and content. With for_lists also by id and time, and --limit. */
std::vector<Option> with_selection_options(std::vector<Option> options, bool for_lists);

/* All of these options but search_option. */
queries::MessageSelection selection_of(Connection &db, const Arguments &arguments, bool for_lists);

/* Refuses what an unset variable would leave: a blank text, or JSON that every message contains. */
OptionalText filled_option(const Arguments &arguments, const char *option);

/* The time that an option gives, as itself or as a duration before now. */
OptionalText time_option(Connection &db, const Arguments &arguments, const char *option);

/* Throws unless the selection can apply to this kind of queue. */
void check_selection(const queries::QueueName &queue, const queries::MessageSelection &selection);

/* How many rows --limit and --all allow. */
std::int64_t limit_of(const Arguments &arguments);

/* Say on standard error that the limit has cut a list short. */
void note_limit(const Arguments &arguments);

/* Print the selected messages of one queue or of all. Without every_state, a log shows only what it retains. */
void print_messages(Connection &db, const Arguments &arguments, const OptionalText &queue,
					queries::MessageSelection selection, bool every_state);

std::vector<Column> group_columns();

} // namespace queen::cli

#endif
