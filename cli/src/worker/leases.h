/*
 * leases.h: the deliveries that the worker holds on one server, and what it has yet to report of them.
 */
#ifndef QUEEN_CLI_WORKER_LEASES_H
#define QUEEN_CLI_WORKER_LEASES_H

#include <list>

#include "worker/protocol.h"
#include "worker/server.h"
#include "worker/slots.h"

namespace queen::cli
{

/* One thread uses it. "sent" is the start of the call that is meant. */
class Leases
{
  public:
	/* on_end gets each task once, with its outcome for the log, just before the task is destroyed. */
	Leases(const Server &server, Slots &slots, std::function<void(const Task &, const char *outcome)> on_end);

	Task &add(Delivery delivery, Clock::time_point sent);

	bool
	empty() const
	{
		return tasks_.empty();
	}

	/* There are tasks, their work is over, and no report of theirs has been held up. */
	bool has_only_new_verdicts() const;

	/* What is to be reported now, with all heartbeats if asked for. Sets the alarm for the rest. */
	std::vector<Report> due(Alarm &alarm, bool all_heartbeats = false);

	void note_answers(const std::vector<Report> &reports, const std::vector<Answer> &answers, Clock::time_point sent);
	static void note_failure(const std::vector<Report> &reports, const Error &error);

	/* Ends the tasks whose work is over and whose verdict no server wants. */
	void drop_lost();

  private:
	void note_heartbeat(const Report &report, const Answer &answer, Clock::time_point sent);
	void note_verdict(Task &task, const Answer &answer);
	void sweep();

	const Server &server_;
	Slots &slots_;
	const std::function<void(const Task &, const char *outcome)> on_end_;
	std::list<Task> tasks_;
};

} // namespace queen::cli

#endif
