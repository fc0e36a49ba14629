/*
 * protocol.h: the calls of docs/reference/writing-a-worker.md. Each is a transaction of its own.
 */
#ifndef QUEEN_CLI_WORKER_PROTOCOL_H
#define QUEEN_CLI_WORKER_PROTOCOL_H

#include "worker/options.h"

namespace queen::cli
{

inline constexpr std::chrono::seconds statement_limit(30);

inline constexpr const char *permission_denied = "42501";
inline constexpr const char *no_such_group = "42704";

struct Report
{
	enum Kind
	{
		verdict,
		heartbeat,
		unstarted, /* a heartbeat, with the promise not to start before a later one is answered */
	};

	Task *task;
	Kind kind;
};

struct Answer
{
	std::string status;
	Milliseconds lease_time;
	std::string error;
};

struct Reply
{
	std::vector<Answer> answers;
	std::vector<Delivery> deliveries;
	std::vector<std::string> ready;
	std::map<std::string, Error> problems; /* by queue */
	bool has_more = false;
	bool must_declare = false;
	bool needs_witness = false;
};

/* The same on all servers. */
struct WorkerIdentity
{
	WorkerIdentity();

	std::string id;
	Clock::time_point started_at = Clock::now();
};

/* With one server. A call throws ConnectionError after its deadline. Only wait is for other threads. */
class Protocol
{
  public:
	enum Stage
	{
		working,
		stopping,
		stopped,
	};

	Protocol(const WorkerOptions &options, const WorkerIdentity &identity, std::optional<int> node);

	Reply declare(Connection &connection);
	Reply report(Connection &connection, const std::vector<Report> &reports);
	Reply take(Connection &connection, const std::vector<Report> &reports, const std::string &queue, size_t slots);

	/* From all queues. It ends a wait on the other connection. */
	Reply wait_and_take(Connection &connection, const std::vector<Report> &reports, size_t slots, Milliseconds timeout);

	/* These two say which queues are ready. The first does so at once, and can end the second. */
	Reply look(Connection &connection, bool wakes) const;
	Reply wait(Connection &connection, bool on_queues) const;

	/* For the proxy: creates the group of a log on all nodes. */
	Statement subscription(const std::string &queue) const;

	/* A take may have been committed without the worker's knowledge. The next report undoes it. */
	bool
	has_unanswered() const
	{
		return unanswered_ != 0;
	}

	std::atomic<Stage> stage = working;

  private:
	std::string source(const std::string &queue, bool of_any_kind) const;
	std::string call_options(Connection &connection, const std::string &more) const;
	std::string next_take_options(Connection &connection);
	Reply run_take(Connection &connection, const Statement &call);
	Statement wait_statement(const std::vector<std::string> &queues, size_t slots, const std::string &reports,
							 Milliseconds timeout, const std::string &options) const;
	Reply call_wait(Connection &connection, const std::vector<std::string> &queues, std::chrono::seconds timeout,
					bool wakes) const;

	const WorkerOptions &options_;
	const WorkerIdentity &identity_;
	const std::optional<int> node_;
	bool has_declared_ = false;
	std::int32_t takes_ = 0;
	std::int32_t unanswered_ = 0;
};

Reply reply_of(const Result &result);

} // namespace queen::cli

#endif
