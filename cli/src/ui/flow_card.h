/*
 * flow_card.h: the drawing of a flow on a job's page.
 */
#ifndef QUEEN_CLI_UI_FLOW_CARD_H
#define QUEEN_CLI_UI_FLOW_CARD_H

#include "ui/page.h"

namespace queen::cli::ui
{

/* Fills "flow" and "holdup" of {{>flow}}, for a row of queen.job. Both stay empty for a job without steps and links. */
void add_flow(Data &data, Request &request, const Row &row);

/* These take a row of queen.list_steps. The first is for partials/step_progress.html; the second is the link, if any. */
Data progress_of_step(const Row &step);
Data signal_for_step(Request &request, const std::string &queue, const std::string &id, const Row &step);

/* An action's way back. A worker may finish the job before its page is shown again, which must not look like a loss. */
std::string back_to_job(const Request &request);

} // namespace queen::cli::ui

#endif
