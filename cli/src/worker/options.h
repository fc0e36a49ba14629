/*
 * options.h: what the command line tells a worker.
 */
#ifndef QUEEN_CLI_WORKER_OPTIONS_H
#define QUEEN_CLI_WORKER_OPTIONS_H

#include "db/connection.h"
#include "worker/lease.h"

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
	bool starts_at_end;
	size_t concurrency;
	std::int64_t max_messages;
	bool until_empty;
	Milliseconds stop_timeout;
	std::optional<Milliseconds> timeout; /* prevails over a queue's time_limit; zero: none */
	std::optional<int> pace_ms;
	bool posts_to_url;
	bool reads_needs;
	std::string results;			 /* of which jobs: none, needed or all */
	OptionalText retries;			 /* standard or unlimited */
	bool derived_keys_before_update; /* an endpoint may then know the derived key of a delivery with is_before_update */
	std::optional<bool> pauses_keys; /* unset, the worker suggests it when it would help */

	HandlerFactory make_handler;

	/* The line of the log for a delivery that has ended. */
	std::function<std::string(const Lease &, const char *outcome)> describe;
};

} // namespace queen::cli

#endif
