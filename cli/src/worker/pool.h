/*
 * pool.h: what a worker's lanes share: the places for messages in progress, the log, and the decision to stop.
 *
 * A lane gets places before it takes messages. Its server may hang at any moment, so nothing here waits for a lane:
 * places that it does not fill in time go to the others, and the main thread frees those whose work is done.
 */
#ifndef QUEEN_CLI_WORKER_POOL_H
#define QUEEN_CLI_WORKER_POOL_H

#include <deque>

#include "worker/crew.h"
#include "worker/program.h"
#include "worker/throttle.h"
#include "worker/worker.h"

namespace queen::cli
{

/* After --stop-timeout: for programs to die and verdicts to be recorded. */
inline constexpr Milliseconds stop_allowance = kill_delay + Milliseconds(1500);

/* The pool's record of a lane. */
class Account
{
  public:
	const Bell bell; /* rings when a lane with a thread of its own has verdicts or places, or is to stop */
	std::atomic<bool> is_connected = false;

  private:
	friend class Pool;

	std::vector<Task *> decided_;
	size_t running_ = 0;
	size_t granted_ = 0;
	Clock::time_point granted_at_;
	bool wants_ = false;
	bool is_taking_ = false;
	bool is_refused_ = false;
	Clock::time_point empty_from_ = never;
	Clock::time_point empty_to_;
};

/* For any thread. */
class Pool
{
  public:
	/* has_threads: the lanes do not run in the main thread. */
	Pool(const WorkerOptions &options, bool has_threads);

	void join(Account &account);
	void leave(Account &account);

	/* The main thread calls it when the bell rings, after a request to stop, and at the time that it returns. */
	Clock::time_point tend();

	/* Has the worker stopped? Throws instead if that was for an error, or if verdicts could not be recorded. */
	bool has_ended();

	bool has_room();

	/* How many messages the lane may take now; start or withdraw must follow. With none, it is in line for places. */
	size_t claim(Account &account);
	void start(Account &account, const std::vector<Task *> &tasks);
	void withdraw(Account &account);

	/* The tasks that have got a verdict. Each must be finished. */
	std::vector<Task *> collect(Account &account);
	void finish(const Task &task, const char *outcome);

	/* Call it after changing held_until or interruption. */
	void notify(const Task &task);

	/* The result of a count of the lane's messages that began then. */
	void note_count(Account &account, Clock::time_point began, bool is_empty);

	/* Was there a moment at which no lane had a message? */
	bool is_empty();

	void stop();
	bool is_stopping();

	/* Stop as on request, and then throw the first such error. */
	void fail(const Error &error);

	/* Waiting will not cure this error. Fails, and returns true, if all lanes have one. */
	bool refuse(Account &account, const Error &error);

	/* For the very end. Afterwards no handler uses a task. */
	void kill_work();

	const Bell bell;

  private:
	size_t room() const;
	void hand_back(Task &task);
	void start_arrived();
	void share_out();
	void wake(const Bell &sleeper) const;

	const WorkerOptions &options_;
	const bool has_threads_;
	std::mutex log_mutex_;
	std::recursive_mutex mutex_;
	std::vector<Account *> accounts_;
	std::deque<Task *> arrived_; /* they wait only if their places have gone to others meanwhile */
	Crew crew_;
	Throttle throttle_;
	std::int64_t messages_left_;
	size_t unfinished_ = 0;
	Alarm alarm_;
	Clock::time_point stop_at_ = never;
	std::optional<Error> fatal_;
};

} // namespace queen::cli

#endif
