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
		unstarted,	 /* a heartbeat, with the promise not to start before the server says so */
		start_alone, /* the same, which asks for that */
	};

	Lease *lease;
	Kind kind;
};

/* What one queen.worker_wait says. */
struct Call
{
	enum Stage
	{
		working,
		stopping,
		stopped,
	};

	std::int64_t take;
	std::int64_t seen;
	Stage stage = working;
	size_t slots = 0;
	std::map<std::string, size_t> shares; /* the most slots for these queues */
	bool looks = false;
	std::vector<Report> reports;
	Milliseconds timeout{};
};

struct Answer
{
	std::string status;
	Milliseconds lease_time; /* zero unless it was extended */
	bool may_start;
	std::string error;
};

struct Reply
{
	std::vector<Answer> answers;
	std::vector<Delivery> deliveries;
	std::map<std::string, Error> problems; /* by queue */
	Milliseconds rest{};
	bool has_more = false;
	bool is_ready = false;
	bool is_alone = false;
	bool is_pooled = false;
	bool must_declare = false;
};

/* The same on all servers. */
struct WorkerIdentity
{
	WorkerIdentity();

	std::string id;
	Clock::time_point started_at = Clock::now();
};

/* With one server. A call throws ConnectionError after its deadline. Only wake is for other threads. */
class Protocol
{
  public:
	Protocol(const WorkerOptions &options, const WorkerIdentity &identity, std::optional<int> node);

	Reply declare(Connection &connection);
	Reply wait(Connection &connection, const Call &call) const;
	void wake(Connection &connection) const;

	/* For the proxy: creates the group of a log on all nodes. */
	Statement subscription(const std::string &queue) const;

  private:
	std::string source(const std::string &queue, bool of_any_kind) const;
	Statement queues_of(const Call &call) const;
	std::string options_of(Connection &connection, const Call &call) const;

	const WorkerOptions &options_;
	const WorkerIdentity &identity_;
	const std::optional<int> node_;
	bool has_declared_ = false;
};

Reply reply_of(const Result &result);

} // namespace queen::cli

#endif
