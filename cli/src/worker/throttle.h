/*
 * throttle.h: tells a handler that is down from messages that are bad, and holds back as little as that needs.
 *
 * At full speed, an outage of a minute would use up the attempts of every message in the queue.
 */
#ifndef QUEEN_CLI_WORKER_THROTTLE_H
#define QUEEN_CLI_WORKER_THROTTLE_H

#include <map>
#include <set>

#include "worker/log.h"
#include "worker/options.h"

namespace queen::cli
{

class Throttle
{
  public:
	Throttle(const WorkerOptions &options, Log &log) : options_(options), log_(log)
	{
	}

	/* Learn from a verdict. One that costs no attempt gets its delay, unless the message is to blame after all. */
	void judge(Lease &lease);

	/* Call it just before a start. Returns the verdict of a message that is to wait in its queue instead. */
	std::optional<Verdict> hold_back(const Delivery &delivery);

	/* During an outage, one message at a time tries the handler, and none before resume_at. */
	bool
	is_down() const
	{
		return pauses_ > 0;
	}

	Clock::time_point resume_at;

  private:
	struct Suspect
	{
		Clock::time_point returned_at = never;
		int returns = 0;
	};

	struct LimitedKey
	{
		Clock::time_point since;
		Clock::time_point until;
		Clock::time_point last_return; /* of its jobs that were held back */
		int pauses = 0;
	};

	void pause(const Lease &lease, Milliseconds least);
	void pause_key(Lease &lease);
	void note_answer(const Lease &lease);
	void note_failure(const Lease &lease);
	void note_return(Lease &lease);

	const WorkerOptions &options_;
	Log &log_;
	Clock::time_point answered_at_; /* when the latest message that got an answer was taken */
	int pauses_ = 0;
	Clock::time_point paused_at_;
	std::map<std::string, Suspect> suspects_;
	std::map<std::string, LimitedKey> limited_;
	bool has_warned_of_keys_ = false;
	Clock::time_point warn_at_;

	/* Since the last answer. */
	std::set<std::string> failing_; /* the first messages that have failed */
	std::set<std::string> refused_; /* the first keys that have been given back */
	std::int64_t failures_ = 0;
	std::string last_failure_;
	int retries_ = 0;
	Clock::time_point next_retry_at_;
};

} // namespace queen::cli

#endif
