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

} // namespace queen::cli::ui

#endif
