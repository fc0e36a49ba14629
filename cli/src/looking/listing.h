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
inline constexpr Option substring_option = {"substring", 0, nullptr,
											"search for parts of words, too, anywhere in the message"};
inline constexpr Option type_option = {"type", 0, "TYPE",
									   "jobs of this type, such as InvoiceJob; \"(none)\" for those without one"};
inline constexpr Option cause_option = {"cause", 0, "CAUSE",
										"those whose last error has this cause, exactly as it is shown"};
inline constexpr Option limit_option = {"limit", 'n', "N",
										"at most so many rows; by default 100 on a terminal, and all elsewhere"};
inline constexpr Option all_rows_option = {"all", 'a', nullptr, "all rows, on a terminal too"};

/* The given options, and then those that select by state and content. With for_lists also by id and time, and --limit. */
std::vector<Option> with_selection_options(std::vector<Option> options, bool for_lists);

/* All of these options but search_option. */
queries::MessageSelection selection_of(Connection &db, const Arguments &arguments, bool for_lists);

/* The text to search for, with --substring applied. */
OptionalText search_text(const Arguments &arguments, const OptionalText &text);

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
std::vector<Column> type_columns(bool with_queue);

} // namespace queen::cli

#endif
