/*
 * worker_tables.h: the workers of all queues or of one.
 */
#ifndef QUEEN_CLI_UI_WORKER_TABLES_H
#define QUEEN_CLI_UI_WORKER_TABLES_H

#include "ui/page.h"

namespace queen::cli::ui
{

/*
 * For partials/workers.html: the processes that have declared themselves, the handlers, and the sessions that belong to
 * none of them. Each list has max_rows, or more if the address has all=workers.
 */
void add_worker_tables(Data &part, Request &request, const OptionalText &queue, int max_rows);

/* An array of queries::running_progress as one line. A mask leaves only the amount. */
Data progress_line(const Request &request, const Cell &progress);

} // namespace queen::cli::ui

#endif
