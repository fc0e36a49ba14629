/*
 * log.h: the worker's output. Threads of its own write it, so that a slow reader holds up no heartbeat or time limit.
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

/* For any thread. A stream's thread starts with its first text. */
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

	/* Must callers hold back their output? The second asks about standard error only. */
	bool is_congested();
	bool is_relay_congested();

	/* Why standard output cannot be written. */
	std::optional<Error> error();

	/* Waits until all is written. */
	void flush();

	const Bell bell; /* rings for an error, and at the end of a congestion */

  private:
	struct Entry
	{
		std::string text;
		size_t follows; /* so many bytes of standard error: a message's line comes after its program's output */
	};

	struct Outlet
	{
		bool is_congested() const;

		std::deque<Entry> entries;
		size_t added = 0; /* bytes */
		size_t written = 0;
		std::thread thread;
	};

	void add(Outlet &outlet, std::string text);
	void fail(const Error &error);
	void serve(Outlet &outlet);

	std::mutex mutex_;
	std::condition_variable changed_;
	Outlet output_;
	Outlet errors_;
	std::optional<Error> error_;
	bool is_ending_ = false;
};

} // namespace queen::cli

#endif
