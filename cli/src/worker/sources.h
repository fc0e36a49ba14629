/*
 * sources.h: what the worker knows of its queues on one server: which may have messages, and which have a problem.
 */
#ifndef QUEEN_CLI_WORKER_SOURCES_H
#define QUEEN_CLI_WORKER_SOURCES_H

#include "worker/protocol.h"
#include "worker/server.h"

namespace queen::cli
{

struct Source
{
	bool is_ready = false; /* it may have a message */
	size_t running = 0;
	std::uint64_t last_turn = 0;
	int failures = 0;
	Clock::time_point resume_at;
	Clock::time_point singly_until;
	std::string problem;			  /* the SQLSTATE with which the server passes it over */
	std::string warning;			  /* as last given */
	std::future<Result> subscription; /* by the proxy */
	Clock::time_point subscribe_at;
};

/* They are numbered as WorkerOptions::queues. One thread uses it. */
class Sources
{
  public:
	Sources(const Server &server, const Protocol &protocol);

	Source &
	operator[](size_t source)
	{
		return sources_[source];
	}

	size_t
	number_of(const std::string &queue) const
	{
		return numbers_.at(queue);
	}

	/* Learn from a call that has named all queues, or only this one. */
	void note_all(const Reply &reply);
	void note_problem(size_t source, const Reply &reply);

	/* Unless it is the same as the last warning. */
	void warn_of(size_t source, const std::string &text);

	/* Throws if the role may use none of them. */
	void check_rights() const;

	/* Those from which to take now. Sets the alarm for those that rest after a failure. */
	std::vector<size_t> candidates(Alarm &alarm) const;

  private:
	void subscribe_everywhere(size_t index);

	const Server &server_;
	const WorkerOptions &options_;
	const Protocol &protocol_;
	std::vector<Source> sources_;
	std::map<std::string, size_t> numbers_;
};

} // namespace queen::cli

#endif
