/*
 * lane.h: a worker's dealings with one server: it takes messages there, keeps their leases, and records their verdicts.
 */
#ifndef QUEEN_CLI_WORKER_LANE_H
#define QUEEN_CLI_WORKER_LANE_H

#include <list>

#include "cluster/cluster.h"
#include "worker/calls.h"
#include "worker/pool.h"
#include "worker/waiter.h"

namespace queen::cli
{

/* One thread uses it. */
class Lane
{
  public:
	/* To a single server, whose queues are of these kinds. */
	Lane(const WorkerOptions &options, Pool &pool, std::unique_ptr<Connection> connection,
		 const std::vector<QueueKind> &kinds);

	/* To a node. It connects in its first step. */
	Lane(const WorkerOptions &options, Pool &pool, Cluster *cluster, std::optional<int> node);

	/* Does what is due. Call it again at the time that it returns, or when the account's bell rings. */
	Clock::time_point step();

	bool
	has_tasks() const
	{
		return !tasks_.empty();
	}

	Account account;

  private:
	struct Source
	{
		QueueKind kind = QueueKind::unknown;
		bool is_ready = true; /* it may have a message */
		size_t running = 0;
		std::uint64_t last_turn = 0;
		int failures = 0;
		Clock::time_point resume_at;
		Clock::time_point singly_until;
		std::future<Result> subscription; /* by the proxy */
	};

	std::shared_ptr<Connection> connect() const;
	void reconnect();
	void follow_epoch();
	bool is_away() const;
	bool needs_new_connection(const Error &error) const;
	void warn(const std::string &text) const;
	void identify(size_t source);
	void subscribe_everywhere(size_t source);
	void mark_ready(const std::vector<std::string> &queues);
	void collect();
	void hear_waiter();
	void use_database();
	void report_trouble(const Error &error);
	void record_verdicts();
	void finish(Task &task, Answer answer);
	void send_heartbeats();
	void take();
	void take_from(size_t source, size_t most);
	bool has_more();
	void wait_for_more();

	const WorkerOptions &options_;
	Pool &pool_;
	Cluster *const cluster_;
	const std::optional<int> node_;
	const std::string group_;
	std::shared_ptr<Connection> connection_;
	OptionalText checked_epoch_;
	std::vector<Source> sources_; /* as options_.queues */
	std::map<std::string, size_t> source_named_;
	std::list<Task> tasks_;
	std::vector<Task *> decided_; /* their verdicts are not recorded yet */
	Waiter waiter_;

	std::uint64_t turns_ = 0;
	bool was_connected_ = false;
	int failures_ = 0;	  /* of the database, in a row */
	int vain_waits_ = 0;  /* in a row, after which nothing could be taken */
	std::string trouble_; /* as last reported */
	Alarm alarm_;
	Clock::time_point retry_at_;
	Clock::time_point look_at_;
	Clock::time_point wait_at_;
	Clock::time_point count_at_;
};

} // namespace queen::cli

#endif
