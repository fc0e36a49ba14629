/*
 * guard.h: a process that kills the worker's programs when the worker cannot, because it is dead or suspended.
 *
 * Otherwise a program would run on beside the redelivery of its message. PR_SET_PDEATHSIG is not enough: it reaches
 * no child of the program, and does nothing while the worker is merely stopped.
 */
#ifndef QUEEN_CLI_WORKER_GUARD_H
#define QUEEN_CLI_WORKER_GUARD_H

#include "worker/system.h"

namespace queen::cli
{

class Guard
{
  public:
	/* Forks, so call it before any thread starts. */
	Guard();
	~Guard();

	/* Have a process group killed at the deadline, or when the worker ends. False if the guard is gone. Signal-safe. */
	bool watch(pid_t group, Clock::time_point deadline) const;

	/* Call it before the group's leader is reaped, which frees its number. */
	void forget(pid_t group) const;

  private:
	Descriptor orders_;
	pid_t pid_;
};

} // namespace queen::cli

#endif
