/*
 * type_figures.h: what several pages show of job types, and of the causes of their failures.
 */
#ifndef QUEEN_CLI_UI_TYPE_FIGURES_H
#define QUEEN_CLI_UI_TYPE_FIGURES_H

#include "queries/job_types.h"
#include "ui/chart.h"
#include "ui/page.h"

namespace queen::cli::ui
{

/* The parameter "state" for the jobs whose last attempt has failed. */
inline constexpr const char *failed_states = "failed";

/* Where such a job is once its retry is due. It is looked for last, since that means reading the backlog. */
inline constexpr const char *due_states = "ready,running";

/* A row of queries::job_types, with its links. */
Data type_figures(Row type);

/* Its completions and failures in each minute of the last hour. */
std::vector<Series> type_series(Row type);

/* For partials/type_table.html. Returns the number of all types that are selected. */
std::int64_t add_type_table(Data &part, Connection &db, const queries::TypeSelection &selection);

struct CauseSelection
{
	std::string queue;
	OptionalText type;
	const char *state; /* retrying, scheduled, dead or due_states */
};

/* Appends to a list for partials/cause_cards.html, unless there are no such jobs. */
void add_cause_card(Data &cards, Request &request, const CauseSelection &selection);

} // namespace queen::cli::ui

#endif
