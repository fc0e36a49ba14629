/*
 * loop.h: a worker's dealings with one server: when to declare, report and wait, and from which queue to take.
 */
#ifndef QUEEN_CLI_WORKER_LOOP_H
#define QUEEN_CLI_WORKER_LOOP_H

#include "worker/leases.h"
#include "worker/sources.h"
#include "worker/waiter.h"
#include "worker/witness.h"

namespace queen::cli
{

/* One thread uses it. */
class Loop
{
  public:
	/* Without a connection, it connects in its first step. */
	Loop(const Server &server, const WorkerIdentity &identity, Slots &slots, std::shared_ptr<Connection> connection);

	/* Does what is due. Call it again at the time that it returns, or when the account's bell rings. */
	Clock::time_point step();

	/* All is reported, and the worker is stopping or the node has left the cluster. */
	bool is_done() const;

	Account account;

  private:
	void collect();
	void end(const Task &task, const char *outcome);
	void hear_waiter();
	void note_requests(const Reply &reply);
	void use_database();
	void reconnect();
	bool needs_new_connection(const Error &error) const;
	void recover_from(const Error &error);
	void report_trouble(const Error &error);
	void declare();
	void report();
	Reply exchange(const std::vector<Report> &reports, const std::function<Reply()> &call);
	void say_goodbye();
	void look(bool wakes);
	void note_queues(const Reply &reply);
	void take();
	void take_from(size_t source, size_t most);
	bool may_linger() const;
	bool linger();
	void start(std::vector<Delivery> deliveries, Clock::time_point sent);
	void wait_for_more();
	bool has_more();

	const Server server_;
	const WorkerOptions &options_;
	Slots &slots_;
	Protocol protocol_;
	Leases leases_;
	std::shared_ptr<Connection> connection_;
	OptionalText checked_epoch_;
	Sources sources_;

	std::uint64_t turns_ = 0;
	bool was_connected_;
	bool has_declared_ = false;
	bool must_declare_ = true;
	bool must_report_ = false; /* all that it holds, before anything else */
	bool must_look_ = true;
	bool has_said_goodbye_ = false;
	int failures_ = 0;	  /* of the database, in a row */
	int vain_waits_ = 0;  /* in a row, after which nothing could be taken */
	std::string trouble_; /* as last reported */
	std::string waiter_trouble_;
	Alarm alarm_;
	Clock::time_point retry_at_;
	Clock::time_point refused_at_ = never;
	Clock::time_point declare_at_;
	Clock::time_point look_at_;
	Clock::time_point wait_at_;
	Clock::time_point count_at_;
	Clock::time_point last_start_; /* of deliveries */
	Clock::time_point previous_start_;
	Clock::time_point wary_until_; /* since a take has failed */
	Witness witness_;
	Waiter waiter_;
};

} // namespace queen::cli

#endif
