/*
 * figures.h: the figures and tables that several pages show.
 */
#ifndef QUEEN_CLI_UI_FIGURES_H
#define QUEEN_CLI_UI_FIGURES_H

#include "queries/statistics.h"
#include "ui/page.h"

namespace queen::cli::ui
{

/* Null gives no value, which the templates show as a dash. */
Data count_of(const Cell &count);
Data rate_of(const Cell &per_second, double less = 0); /* per minute */
Data workers_of(const Cell &count);					   /* "3 workers" */

/* Likewise; so does an age of 0, which means that nothing waits. */
Data age_of(const Cell &seconds);

/* Empty for null. */
std::string duration_of(const Cell &interval);

/* The width of a bar in percent. The smallest count still shows. */
Data share_of(std::int64_t count, std::int64_t largest);

/* For a time element: iso and text. */
Data time_of(const Cell &time);

/* Has the visitor changed something since these counts were collected? */
bool is_outdated(const Request &request, const Cell &collected_at);

struct Queues
{
	Result rows; /* with the columns of queen.list_queue_stats */

	/* Why they come from another function, which has fewer figures, only the order of names, and reads all queues. */
	std::optional<Error> handicap;
};

/* The best figures that the role may see. */
Queues find_queues(Connection &db, const queries::QueueSelection &selection);

/* One of those rows, with its links. */
Data queue_figures(Row queue);

/* Such a row lacks the number of waiting jobs. This tells whether it is worth asking for. */
bool may_have_waiting(Row queue);
Data waiting_counter(const OptionalText &queue, std::int64_t count);

/* For partials/queue_table.html: the first of those rows that are not left out, with sparklines. */
Data queue_table(Request &request, const Queues &queues, int max_rows, bool (*is_left_out)(Row) = nullptr);

} // namespace queen::cli::ui

#endif
