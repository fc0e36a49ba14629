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
	virtual ~Account() = default;

	/* Makes the loop's next call due by then. */
	virtual void hurry(Clock::time_point time) = 0;

	/* The lease has its verdict, and the slots no longer use it. */
	virtual void finish(Lease &lease) = 0;

	std::atomic<bool> is_connected = false;
	std::atomic<bool> is_taking = false; /* a call is under way that may bring messages */
	std::atomic<Clock::time_point> needs_restart_at = never;

  private:
	friend class Slots;

	size_t running_ = 0;
	size_t granted_ = 0;
	Clock::time_point granted_at_;
	bool more_ = false; /* messages may be waiting for a slot, so it is in line for one */
	bool is_drained_ = false;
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

	/* How many messages the loop may take now; note_take or withdraw must follow. With none, it is in line for slots. */
	size_t claim(Account &account);
	void note_take(Account &account, size_t taken, bool more, bool is_drained);

	/* The loop has nothing to take. */
	void withdraw(Account &account);

	/* Runs it as soon as a slot is free. Account::finish follows. */
	void start(Account &account, Lease &lease);

	/* Call it after changing held_until or interruption. */
	void notify(const Lease &lease);

	/* Writes its outcome to the log. */
	void forget(const Lease &lease);

	/*
	 * Keeps the slots empty for a delivery that runs alone, for some seconds or until release. Returns whether the other
	 * loops are idle.
	 */
	bool reserve(Account &account);
	void release(Account &account);

	/* Is it unknown whether the program can be started? Then the slots wait to hear that no other message is ready. */
	bool doubts_program();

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

	/* For the very end. Afterwards no handler uses a lease. */
	void kill_work();

	const Bell bell;

  private:
	size_t room() const;
	void hand_back(Lease &lease);
	void judge(Lease &lease);
	void settle_missing();
	bool try_start(Lease &lease);
	size_t share_out(const Account *claimant = nullptr);
	void hurry_all();

	const WorkerOptions &options_;
	Log &log_;
	std::recursive_mutex mutex_;
	std::vector<Account *> accounts_;
	std::map<const Lease *, Account *> owners_; /* of the leases that are not handed back yet */
	std::list<Lease *> arrived_;				/* not started yet */
	std::map<std::string, Lease *> running_;	/* by subject */
	std::vector<Lease *> missing_;				/* have this verdict, and wait to learn whether the program works */
	bool handler_works_ = false;
	bool is_quiet_ = false;
	const Account *reserver_ = nullptr;
	Clock::time_point reserved_until_;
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
