/*
 * waiter.h: a thread that sleeps in queen.wait_any, on a connection of its own, so that the other stays free for
 * verdicts and heartbeats.
 */
#ifndef QUEEN_CLI_WORKER_WAITER_H
#define QUEEN_CLI_WORKER_WAITER_H

#include <condition_variable>
#include <mutex>
#include <thread>

#include "db/connection.h"
#include "worker/system.h"

namespace queen::cli
{

class Waiter
{
  public:
	struct News
	{
		std::vector<std::string> ready;
		std::optional<Error> error;
	};

	using Connect = std::function<std::shared_ptr<Connection>()>;

	/* The bell rings when there is news. Without cancels, the caller breaks the connection to end the last wait. */
	Waiter(Connect connect, bool cancels, std::vector<std::string> queues, std::string group, const Bell &bell);
	~Waiter();

	/* Begin a wait, unless one is under way or its news has not been taken. */
	void ask();
	std::optional<News> take_news();

  private:
	void serve();
	News wait();

	const Connect connect_;
	const bool cancels_;
	const std::vector<std::string> queues_;
	const std::string group_;
	const Bell &bell_;
	const Bell cancel_;
	std::shared_ptr<Connection> connection_;
	std::mutex mutex_;
	std::condition_variable changed_;
	bool is_asked_ = false;
	bool is_ending_ = false;
	std::optional<News> news_;
	std::thread thread_;
};

} // namespace queen::cli

#endif
