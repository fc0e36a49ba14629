/*
 * slots.h: what a worker's loops share: the slots for messages in progress, and the decision to stop.
 *
 * A loop gets slots before it takes messages. Its server may hang at any moment, so nothing here waits for a loop:
 * slots that it does not fill in time go to the others, and the main thread frees those whose work is done.
 */
#ifndef QUEEN_CLI_WORKER_SLOTS_H
#define QUEEN_CLI_WORKER_SLOTS_H

#include <list>

#include "worker/crew.h"
#include "worker/program.h"
#include "worker/throttle.h"
#include "worker/health.h"

namespace queen::cli
{

/* After --stop-timeout: for programs to die and verdicts to be recorded. */
inline constexpr Milliseconds stop_allowance = kill_delay + Milliseconds(1500);

/* What the slots know of a loop. */
class Account
{
  public:
	const Bell bell; /* rings when the loop has verdicts or slots, or is to stop */
	std::atomic<bool> is_connected = false;
	std::atomic<bool> is_taking = false; /* it may hold messages of which it does not know yet */
	std::atomic<Clock::time_point> needs_restart_at = never;

  private:
	friend class Slots;

	std::vector<Task *> decided_;
	size_t running_ = 0;
	size_t granted_ = 0;
	Clock::time_point granted_at_;
	bool wants_ = false;
	bool has_withdrawn_ = false;
	const char *trouble_ = Health::starting;
	bool is_refused_ = false;
	Clock::time_point empty_from_ = never;
	Clock::time_point empty_to_;
};

/* For any thread. */
class Slots
{
  public:
	Slots(const WorkerOptions &options, Log &log);

	void join(Account &account);
	void leave(Account &account);

	/* The main thread calls it when the bell rings, after a request to stop, and at the time that it returns. */
	Clock::time_point tend();

	/* Has the worker stopped? Throws instead if that was for an error, or if verdicts could not be recorded. */
	bool has_ended();

	/* Have all servers refused the login for long? */
	bool needs_restart();

	/* Null if a server answers. */
	const char *why_not_ready();
	void note_trouble(Account &account, const char *trouble);

	/* How many messages the loop may take now; start or withdraw must follow. With none, it is in line for slots. */
	size_t claim(Account &account);
	void start(Account &account, const std::vector<Task *> &tasks);

	/* The loop has nothing to take. */
	void withdraw(Account &account);

	/* The tasks that have got a verdict. Each must be finished. */
	std::vector<Task *> collect(Account &account);
	void finish(const Task &task, const char *outcome);

	/* Call it after changing held_until, interruption or turn. */
	void notify(const Task &task);

	/* The result of a count of the loop's messages that began then. */
	void note_count(Account &account, Clock::time_point began, bool is_empty);

	/* Was there a moment at which no loop had a message? */
	bool is_empty();

	void stop();
	bool is_stopping();

	/* Also if the worker is only quiet. */
	bool takes_no_more();

	/* Stop as on request, and then throw the first such error. */
	void fail(const Error &error);

	/* Waiting will not cure this error. Fails, and returns true, if all loops have one. */
	bool refuse(Account &account, const Error &error);

	/* For the very end. Afterwards no handler uses a task. */
	void kill_work();

	const Bell bell;

  private:
	size_t room() const;
	void hand_back(Task &task);
	void judge(Task &task);
	void settle_missing();
	void admit(Task &task);
	bool try_start(Task &task);
	size_t share_out();

	const WorkerOptions &options_;
	Log &log_;
	std::recursive_mutex mutex_;
	std::vector<Account *> accounts_;
	std::map<const Task *, Account *> owners_; /* of the tasks that are not handed back yet */
	std::list<Task *> arrived_;				   /* not started yet */
	std::map<std::string, Task *> running_;	   /* by subject */
	std::vector<Task *> missing_;			   /* have this verdict, and wait to learn whether the program works */
	bool handler_works_ = false;
	bool is_quiet_ = false;
	Task *alone_ = nullptr;
	Clock::time_point alone_until_; /* the end of its wait, and then of its time alone */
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
