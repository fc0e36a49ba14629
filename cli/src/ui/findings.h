/*
 * findings.h: the list of what needs attention, on the overview and on the pages of a queue and of the cluster.
 */
#ifndef QUEEN_CLI_UI_FINDINGS_H
#define QUEEN_CLI_UI_FINDINGS_H

#include "ui/page.h"

namespace queen::cli::ui
{

/*
 * For partials/findings.html: the worst problems, or with problems=all in the address all of them; and the number of the dismissed
 * ones, or with dismissed=all their list. Returns false if there is neither kind.
 */
bool add_findings(Data &part, Request &request, const OptionalText &queue);

} // namespace queen::cli::ui

#endif
