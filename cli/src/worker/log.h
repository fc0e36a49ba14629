/*
 * log.h: the worker's output. A thread of its own writes it, so that a slow reader holds up no heartbeat or time limit.
 */
#ifndef QUEEN_CLI_WORKER_LOG_H
#define QUEEN_CLI_WORKER_LOG_H

#include <condition_variable>
#include <deque>
#include <mutex>
#include <optional>
#include <thread>

#include "base/error.h"
#include "worker/system.h"

namespace queen::cli
{

/* For any thread. Both streams are written in the order of the calls. Its thread starts with the first text. */
class Log
{
  public:
	~Log();

	/* These very bytes, to standard output and to standard error. */
	void print(std::string text);
	void relay(std::string text);

	/* A line on standard error. The text may contain anything. */
	void note(const std::string &text);
	void warn(const std::string &text);

	/* Callers are to produce no more for now. */
	bool is_congested();

	/* Why standard output cannot be written. */
	std::optional<Error> error();

	/* Waits until all is written. */
	void flush();

	const Bell bell; /* rings for an error, and at the end of a congestion */

  private:
	struct Entry
	{
		bool is_output;
		std::string text;
	};

	void add(Entry entry);
	void fail(const Error &error);
	void serve();

	std::mutex mutex_;
	std::condition_variable changed_;
	std::deque<Entry> entries_;
	size_t unwritten_ = 0; /* bytes */
	std::optional<Error> error_;
	bool is_ending_ = false;
	std::thread thread_;
};

} // namespace queen::cli

#endif
