/*
 * loop.h: a worker's loop on one server. Each call states all that the worker holds there, and returns its next deliveries.
 */
#ifndef QUEEN_CLI_WORKER_LOOP_H
#define QUEEN_CLI_WORKER_LOOP_H

#include "worker/slots.h"
#include "worker/sources.h"
#include "worker/waker.h"

namespace queen::cli
{

/* One thread runs it, and any may call hurry and finish. */
class Loop final : public Account
{
  public:
	/* Without a connection, it connects in its first round. */
	Loop(const Server &server, const WorkerIdentity &identity, Slots &slots, std::shared_ptr<Connection> connection);

	/* Makes one call, and rests until the next is due. */
	void round();

	/* All is reported, and the worker has stopped or the node has left the cluster. */
	bool is_done() const;

	void hurry(Clock::time_point time) override;
	void finish(Lease &lease) override;

  private:
	Milliseconds make_call();
	Call next_call();
	std::vector<Report> reports();
	Report report_of_waiting(Lease &lease);
	Milliseconds timeout_of(const Call &call);
	Reply send(const Call &call);
	void note_call(bool may_sleep);
	void rest(Milliseconds time);

	void absorb(const Call &call, Reply &reply);
	void absorb_verdict(Lease &lease, const Answer &answer);
	void absorb_heartbeat(Lease &lease, const Answer &answer);
	void hold(Delivery delivery);
	void extend(Lease &lease, Milliseconds lease_time) const;
	void start(Lease &lease);
	void forget_ended();

	void reconnect();
	void declare();
	Milliseconds recover_from(const Error &error);
	void report_trouble(const Error &error);
	void count_messages();

	const Server server_;
	const WorkerOptions &options_;
	Slots &slots_;
	Protocol protocol_;
	Sources sources_;
	std::shared_ptr<Connection> connection_;
	OptionalText checked_epoch_;

	std::list<Lease> held_;
	std::int64_t take_ = 0;		   /* the number of the last call */
	std::int64_t seen_ = 0;		   /* and of the last one that was answered */
	Clock::time_point sent_at_;	   /* of the last call */
	Clock::time_point vouched_at_; /* its last wake that was only a sign of life */
	bool may_have_taken_ = false;
	bool is_ready_ = true; /* a take would probably get something */
	bool is_pooled_ = false;
	bool was_connected_;
	bool has_declared_ = false;
	bool must_declare_ = true;
	bool has_stopped_ = false;
	int failures_ = 0;	  /* of the database, in a row */
	std::string warning_; /* as last given */
	Clock::time_point refused_at_ = never;
	Clock::time_point count_at_;

	std::mutex
		mutex_; /* for the rest; the slots call with their lock, so none of their methods is called with this one */
	std::condition_variable hurried_;
	Clock::time_point due_at_ = never;
	bool may_sleep_ = false; /* a call is under way, and has a timeout */
	Waker waker_;
};

} // namespace queen::cli

#endif
