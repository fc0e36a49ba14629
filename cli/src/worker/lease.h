/*
 * lease.h: one delivery of a message, from the moment it is taken until its verdict is recorded.
 */
#ifndef QUEEN_CLI_WORKER_LEASE_H
#define QUEEN_CLI_WORKER_LEASE_H

#include <atomic>
#include <functional>
#include <memory>
#include <mutex>

#include "db/statement.h"
#include "worker/system.h"

namespace queen::cli
{

/* A text that does not apply is empty. */
struct Delivery
{
	std::string queue;
	std::string message_id;
	std::string idempotency_key;
	std::string attempt;
	std::string type;
	std::string key;
	std::string group;
	std::string partition;
	std::string offset;
	std::string headers;
	std::string traceparent;
	std::string tracestate;
	std::string body;
	bool is_json = false;
	bool is_needed = false;
	bool has_steps = false;
	bool is_before_update = false; /* it was sent before the extension's update to 2.0 */
	std::string needs;			   /* JSON: how the jobs that it needs have ended */
	std::string needs_error;	   /* why they could not be read */
	bool wants_result = false;

	std::string lease;
	Milliseconds lease_time{};
	Milliseconds report_time{}; /* how long its outcome may wait for the next call */
	Milliseconds time_limit{};	/* zero: none */
	Milliseconds alone_time{};	/* zero unless it may be what kills workers */
	bool is_last = false;

	/* The job or the partition, of which only one delivery may run at a time. */
	std::string
	subject() const
	{
		return queue + '\0' + (is_job() ? message_id : partition);
	}

	bool
	is_job() const
	{
		return partition.empty();
	}

	const char *
	content_type() const
	{
		return is_json ? "application/json" : "application/octet-stream";
	}
};

struct Verdict
{
	enum Kind
	{
		completed,
		failed,
		hopeless,	 /* a dead letter at once */
		gone,		 /* the same, though the cause may be the URL and not the message */
		unanswered,	 /* the handler seems to be down, though this message may be the cause */
		unavailable, /* the handler is down or busy, whatever the message */
		limited,	 /* the handler wants fewer messages, perhaps only of this key */
		missing,	 /* a command was not found: the program itself, or one that only this message needs */
		unstarted,	 /* the handler has not seen it */
		withheld,	 /* the worker may not pass it on until it gets other options */
		interrupted, /* by the worker */
		broken,		 /* the handler cannot work at all, so the worker stops */
	};

	Kind kind = interrupted;
	std::string error;
	std::optional<Milliseconds> delay; /* until the next delivery */
	std::string result;				   /* JSON */

	/* Otherwise the message is given back. */
	bool
	is_attempt() const
	{
		return kind == completed || kind == failed || kind == hopeless || kind == gone;
	}
};

inline Verdict
timed_out(Milliseconds timeout)
{
	return {Verdict::failed, "timed out after " + std::to_string(timeout.count()) + " ms"};
}

/* Passes what a program says of its progress from the handler's thread to the loop. */
class ProgressRelay
{
  public:
	/* A change waits a second for later ones, so a short job costs no heartbeat. */
	void
	note(std::string_view words)
	{
		const std::lock_guard lock(mutex_);

		if (!hurry || words == latest_)
			return;
		latest_ = words;
		if (due_at_ != never)
			return;
		due_at_ = Clock::now() + std::chrono::seconds(1);
		hurry(due_at_);
	}

	/* Moves a change that has waited long enough to unsent. */
	void
	collect(Alarm &alarm)
	{
		const std::lock_guard lock(mutex_);

		if (!alarm.is_due(due_at_))
			return;
		due_at_ = never;
		unsent = latest_;
	}

	std::function<void(Clock::time_point)> hurry; /* the loop's; empty for an event, which has no progress */
	std::string unsent;							  /* heartbeats carry it until one is answered */

  private:
	std::mutex mutex_;
	std::string latest_;
	Clock::time_point due_at_ = never;
};

struct Lease
{
	/* The first reason stays. */
	void
	interrupt(const char *reason)
	{
		const char *none = nullptr;

		interruption.compare_exchange_strong(none, reason);
	}

	Delivery delivery;
	const Bell *bell = nullptr; /* of its handler, while it has one */

	/* The work must be dead by then, because the message may go to another worker. Heartbeats move it. */
	std::atomic<Clock::time_point> held_until;

	/* Set to a literal that says why the work is to end. */
	std::atomic<const char *> interruption = nullptr;

	/* The handler's thread sets these. */
	Verdict verdict;
	Clock::duration duration{};
	mutable ProgressRelay progress;

	/* The verdict is final, and only the loop uses the lease from now on. */
	std::atomic<bool> has_ended = false;

	/* The rest belongs to its loop. */
	size_t source = 0;
	Clock::time_point taken_at;
	Clock::time_point report_at;   /* of a verdict that is held up */
	const char *outcome = nullptr; /* for the log */
	int refusals = 0;			   /* of its verdict, by the server */
	bool waits_to_be_alone = false;
	bool is_lost = false;
	bool is_in_doubt = false; /* a call with its verdict has had no answer */
};

inline constexpr const char *lease_ran_out = "the lease could not be extended in time";
inline constexpr const char *lease_was_lost = "the lease was lost";
inline constexpr const char *was_stopped = "the worker was stopped";

/* Does the work of one lease at a time. */
class Handler
{
  public:
	virtual ~Handler() = default;

	/* The bell rings when held_until or interruption has changed. */
	virtual Verdict handle(const Lease &lease, const Bell &bell) = 0;
};

using HandlerFactory = std::function<std::unique_ptr<Handler>()>;

} // namespace queen::cli

#endif
