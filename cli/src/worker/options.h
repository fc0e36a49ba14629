/*
 * options.h: what the command line tells a worker.
 */
#ifndef QUEEN_CLI_WORKER_OPTIONS_H
#define QUEEN_CLI_WORKER_OPTIONS_H

#include "db/connection.h"
#include "worker/task.h"

namespace queen::cli
{

struct WorkerOptions
{
	std::string
	group_name() const
	{
		return group.value_or("default");
	}

	ConnectionOptions connection;
	std::vector<std::string> queues;
	OptionalText group;
	size_t concurrency;
	std::int64_t max_messages;
	bool until_empty;
	Milliseconds stop_timeout;
	std::optional<Milliseconds> timeout; /* prevails over a queue's time_limit; zero: none */
	bool posts_to_url;
	bool passes_needs;
	std::string results; /* of which jobs: none, needed or all */

	/* Unset, these are false, and the worker warns when that does harm. */
	std::optional<bool> keys_by_content;
	std::optional<bool> standard_retries;
	std::optional<bool> pauses_keys;

	HandlerFactory make_handler;

	/* The line of the log for a delivery that has ended. */
	std::function<std::string(const Task &, const char *outcome)> describe;
};

} // namespace queen::cli

#endif
