/*
 * history.h: the charts of all queues, or of a queue, group or job type, for the period that the visitor has chosen.
 */
#ifndef QUEEN_CLI_UI_HISTORY_H
#define QUEEN_CLI_UI_HISTORY_H

#include "ui/page.h"

namespace queen::cli::ui
{

struct Period
{
	std::string_view name;
	const char *label;
	int step_minutes;
	const char *step_name;
};

/* From the parameter "period". Throws UsageError. */
const Period &chosen_period(const Request &request);

/* For partials/periods.html. */
void add_periods(Data &part, Request &request, const Period &period);

/* The steps of the period, with the columns of queen.stat_history. Without a queue, those of all. */
Result history_of(Connection &db, const Period &period, const OptionalText &queue, const OptionalText &group = {},
				  const OptionalText &type = {});

/*
 * Add the charts rate, backlog, age, wait and run of such steps, or none if they know nothing. left_out has the steps of
 * queues whose added and completed messages are not drawn.
 */
void add_charts(Data &part, const Result &steps, const Period &period, const std::vector<Result> &left_out = {});

/* Add the charts rate, wait and run of a job type. */
void add_type_charts(Data &part, Connection &db, const Period &period, const std::string &queue,
					 const std::string &type);

} // namespace queen::cli::ui

#endif
