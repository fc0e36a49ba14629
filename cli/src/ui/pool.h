/*
 * pool.h: the few connections that the requests of one role share.
 */
#ifndef QUEEN_CLI_UI_POOL_H
#define QUEEN_CLI_UI_POOL_H

#include <condition_variable>
#include <mutex>

#include "db/connection.h"

namespace queen::cli::ui
{

using Clock = std::chrono::steady_clock;

class Pool
{
  public:
	Pool(ConnectionOptions options, std::chrono::milliseconds time_limit, bool read_only);

	/* It returns with its last reference, which the pool must outlive. Throws like Connection, also if none gets free. */
	std::shared_ptr<Connection> borrow();

	/* A new connection is refused once a password is no longer valid. */
	void close_old_connections();

	/* With what the pages know about its cause. */
	Error explained(Error error) const;

	/* As of the last connection. */
	struct Names
	{
		std::string database;
		std::string role;
		bool is_proxy = false;
		bool is_standby = false;
	};
	Names names();

  private:
	struct Entry
	{
		std::unique_ptr<Connection> connection;
		Clock::time_point opened;
	};

	void give_back(Entry entry);

	const ConnectionOptions options_;
	const std::chrono::milliseconds time_limit_;
	const bool read_only_;
	std::mutex mutex_;
	std::condition_variable returned_;
	std::vector<Entry> idle_;
	int borrowed_ = 0;
	Names names_;
};

} // namespace queen::cli::ui

#endif
