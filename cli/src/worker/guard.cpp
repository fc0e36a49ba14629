/*
 * guard.cpp: the process that kills what the worker leaves behind. See guard.h.
 */
#include "worker/guard.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include <csignal>
#include <map>

namespace queen::cli
{

namespace
{

/* Far below PIPE_BUF, so the orders of several threads never mix. */
struct Order
{
	std::int64_t group;
	Clock::time_point deadline; /* the epoch: forget the group */
};

/* Reads orders from standard input. Its end means that the worker has ended, in whatever way. */
[[noreturn]] void
keep_watch()
{
	std::map<pid_t, Clock::time_point> deadlines;

	for (bool is_last = false; !is_last;)
	{
		pollfd input = {STDIN_FILENO, POLLIN, 0};
		Clock::time_point next = never;
		Order order = {};

		for (const auto &[group, deadline] : deadlines)
			next = std::min(next, deadline);
		if (poll(&input, 1, milliseconds_until(next)) > 0)
			is_last = read(STDIN_FILENO, &order, sizeof(order)) != sizeof(order);
		if (order.group != 0 && order.deadline == Clock::time_point())
			deadlines.erase(static_cast<pid_t>(order.group));
		else if (order.group != 0)
			deadlines[static_cast<pid_t>(order.group)] = order.deadline;
		else
			std::erase_if(deadlines, [&](const auto &watched) {
				const bool is_due = is_last || watched.second <= Clock::now();

				if (is_due)
					kill(-watched.first, SIGKILL);
				return is_due;
			});
	}
	_exit(0);
}

} // namespace

Guard::Guard()
{
	int ends[2];

	checked(pipe2(ends, O_CLOEXEC), "could not create a pipe");

	const Descriptor reader(ends[0]);

	orders_.reset(ends[1]);
	pid_ = checked(fork(), "could not start a process");
	if (pid_ != 0)
		return;

	/* what is meant for the worker, by its group or by its name, must not hit this process */
	sigset_t all;

	sigfillset(&all);
	sigprocmask(SIG_SETMASK, &all, nullptr);
	setsid();
	prctl(PR_SET_NAME, "queen guard");
	orders_.reset();
	dup2(reader.get(), STDIN_FILENO);
	closefrom(STDOUT_FILENO);
	keep_watch();
}

Guard::~Guard()
{
	orders_.reset();
	waitpid(pid_, nullptr, 0);
}

bool
Guard::watch(pid_t group, Clock::time_point deadline) const
{
	const Order order = {group, deadline};

	return TEMP_FAILURE_RETRY(write(orders_.get(), &order, sizeof(order))) > 0;
}

void
Guard::forget(pid_t group) const
{
	watch(group, {});
}

} // namespace queen::cli
