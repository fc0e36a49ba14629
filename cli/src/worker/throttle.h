/*
 * throttle.h: tells a handler that is down from a message that is bad, and slows the worker down for the former.
 *
 * At full speed, an outage of a minute would use up the attempts of every message in the queue.
 */
#ifndef QUEEN_CLI_WORKER_THROTTLE_H
#define QUEEN_CLI_WORKER_THROTTLE_H

#include <map>
#include <set>

#include "worker/task.h"

namespace queen::cli
{

class Throttle
{
  public:
	/* minds_failures: many ordinary failures in a row mean an outage, too. */
	explicit Throttle(bool minds_failures) : minds_failures_(minds_failures)
	{
	}

	/* Learn from a verdict. One that costs no attempt gets its delay, unless the message is to blame after all. */
	void judge(Task &task);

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

	void pause(const Task &task, Milliseconds least);

	const bool minds_failures_;
	Clock::time_point answered_at_; /* when the latest message that got an answer was taken */
	int pauses_ = 0;
	Clock::time_point paused_at_;
	std::set<std::string> failing_; /* the messages that have failed since the last answer */
	std::map<std::string, Suspect> suspects_;
};

} // namespace queen::cli

#endif
