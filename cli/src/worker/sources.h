/*
 * sources.h: what the worker knows of its queues on one server: which compete for slots, and which have a problem.
 */
#ifndef QUEEN_CLI_WORKER_SOURCES_H
#define QUEEN_CLI_WORKER_SOURCES_H

#include "worker/protocol.h"
#include "worker/server.h"

namespace queen::cli
{

struct Source
{
	bool has_backlog = false;		  /* it has used all slots that it was offered */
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

	size_t
	number_of(const std::string &queue) const
	{
		return numbers_.at(queue);
	}

	/* The most slots for the queues that would otherwise get more than their share. The reports show what is running. */
	std::map<std::string, size_t> shares(size_t slots, const std::vector<Report> &reports);

	void absorb(const Call &call, const Reply &reply);

	/* Unless it is the same as the last warning. */
	void warn_of(size_t source, const std::string &text);

	/* Throws if the role may use none of them. */
	void check_rights() const;

	/* For --until-empty. */
	bool have_messages(Connection &connection) const;

  private:
	void note_problem(size_t source, const Reply &reply);
	void subscribe_everywhere(size_t index);

	const Server &server_;
	const WorkerOptions &options_;
	const Protocol &protocol_;
	std::vector<Source> sources_;
	std::map<std::string, size_t> numbers_;
};

} // namespace queen::cli

#endif
