/*
 * crew.h: the threads that run handlers. They never touch the database.
 */
#ifndef QUEEN_CLI_WORKER_CREW_H
#define QUEEN_CLI_WORKER_CREW_H

#include <condition_variable>
#include <mutex>
#include <thread>

#include "worker/lease.h"

namespace queen::cli
{

class Crew
{
  public:
	/* The bell rings when a lease has its verdict. */
	Crew(size_t size, const HandlerFactory &make_handler, const Bell &bell);
	~Crew();

	/* Kills what still runs, as the destructor does. */
	void dismiss();

	/* Leases count until they are collected. */
	size_t busy() const;
	void start(Lease &lease);
	std::vector<Lease *> collect();

	/* Ask all work to end. */
	void interrupt(const char *reason);

  private:
	struct Member
	{
		std::unique_ptr<Handler> handler;
		Bell bell;
		std::condition_variable assigned;
		Lease *lease = nullptr;
		bool is_done = false;
		std::thread thread;
	};

	void serve(Member &member);

	const Bell &bell_;
	std::vector<Member> members_;
	std::mutex mutex_;
	size_t busy_ = 0;
	bool is_ending_ = false;
};

} // namespace queen::cli

#endif
