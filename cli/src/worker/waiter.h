/*
 * waiter.h: a thread that is always in queen.worker_wait, on a connection of its own. So the server notices the worker's
 * death even behind a pooler, and the other connection stays free for verdicts and heartbeats.
 */
#ifndef QUEEN_CLI_WORKER_WAITER_H
#define QUEEN_CLI_WORKER_WAITER_H

#include "worker/protocol.h"
#include "worker/server.h"

namespace queen::cli
{

class Waiter
{
  public:
	struct News
	{
		Reply reply;
		bool is_of_queues = false;
		std::optional<Error> error;
	};

	enum class Hearing
	{
		listens,
		needs_wake, /* the caller is to end the present wait, which is on no queues */
		deaf,		/* that has not helped yet */
	};

	/* It begins with the first listen or park. The bell rings when there is news. */
	Waiter(const Server &server, const Protocol &protocol, const Bell &bell);

	/* The caller has ended the wait, or broken the server's links. */
	~Waiter();

	/* Wait on the queues until one is ready. */
	Hearing listen();

	/* Make the next wait one on no queues. */
	void park();

	/* Begin no wait before that time. */
	void stand_by(Clock::time_point until);

	/* Connect anew, since the present connection may lead to a server that has been replaced. */
	void renew();

	/* Begin no further wait. */
	void retire();

	/* Gives the present wait a moment to return, so that the server does not log a broken connection. */
	void await_return();

	std::vector<News> take_news();

  private:
	enum class Mode
	{
		none,
		parked,
		listening,
	};

	void serve();
	News wait(bool on_queues, bool reconnects);

	const Server &server_;
	const Protocol &protocol_;
	const Bell &bell_;
	std::shared_ptr<Connection> connection_;

	std::mutex mutex_; /* for the rest */
	std::condition_variable changed_;
	Mode wanted_ = Mode::none;
	Mode present_ = Mode::none;
	Clock::time_point resume_at_;
	bool is_woken_ = false;
	bool is_stale_ = false;
	bool is_retired_ = false;
	std::vector<News> news_;
	std::thread thread_;
};

} // namespace queen::cli

#endif
