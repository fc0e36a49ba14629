/*
 * waker.h: a loop's second connection, which ends a sleeping call when the next one is due.
 */
#ifndef QUEEN_CLI_WORKER_WAKER_H
#define QUEEN_CLI_WORKER_WAKER_H

#include "worker/protocol.h"
#include "worker/server.h"

namespace queen::cli
{

/* For any thread. It connects when it is first needed. */
class Waker
{
  public:
	/* Wakes repeat at this interval, since one can get lost. */
	static constexpr std::chrono::seconds interval{5};

	Waker(const Server &server, const Protocol &protocol);

	/* The caller has broken the server's links, if a wake may hang. */
	~Waker();

	/* Replaces the earlier time. */
	void wake_at(Clock::time_point time);

	/* The next wake connects anew, since the present connection may lead to a server that has been replaced. */
	void renew();

  private:
	void serve();
	void wake();

	const Server &server_;
	const Protocol &protocol_;
	std::shared_ptr<Connection> connection_;
	std::atomic<bool> is_stale_ = false;

	std::mutex mutex_; /* for the rest */
	std::condition_variable changed_;
	Clock::time_point wake_at_ = never;
	bool is_ending_ = false;
	std::thread thread_;
};

} // namespace queen::cli

#endif
