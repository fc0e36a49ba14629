/*
 * worker.h: takes messages, has handlers work on them, keeps their leases, and records their verdicts.
 */
#ifndef QUEEN_CLI_WORKER_WORKER_H
#define QUEEN_CLI_WORKER_WORKER_H

#include "worker/health.h"
#include "worker/log.h"
#include "worker/options.h"

namespace queen::cli
{

/* Returns after a request to stop, or when the options say so. Throws what no reconnection can cure. */
void run_worker(std::unique_ptr<Connection> connection, const WorkerOptions &options, Log &log, Health &health);

} // namespace queen::cli

#endif
