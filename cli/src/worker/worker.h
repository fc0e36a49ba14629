/*
 * worker.h: takes messages, has handlers work on them, keeps their leases, and records their verdicts.
 */
#ifndef QUEEN_CLI_WORKER_WORKER_H
#define QUEEN_CLI_WORKER_WORKER_H

#include "db/connection.h"
#include "worker/task.h"

namespace queen::cli
{

struct WorkerOptions
{
	ConnectionOptions connection;
	std::vector<std::string> queues;
	OptionalText group;
	size_t concurrency;
	std::int64_t max_messages;
	bool until_empty;
	Milliseconds stop_timeout;
	bool slows_after_failures;
	HandlerFactory make_handler;

	/* Gets each delivery once, with its outcome. An Error stops the worker. */
	std::function<void(const Task &, const char *outcome)> log;
};

/* Returns after a request to stop, or when the options say so. Throws what no reconnection can cure. */
void run_worker(std::unique_ptr<Connection> connection, const WorkerOptions &options);

} // namespace queen::cli

#endif
