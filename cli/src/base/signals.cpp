/*
 * signals.cpp: requests to stop. See signals.h.
 */
#include "base/signals.h"

#include <fcntl.h>
#include <poll.h>
#include <unistd.h>

#include <atomic>
#include <csignal>
#include <system_error>

#include "base/error.h"

namespace queen::cli
{

namespace
{

std::atomic<bool> requested = false;
int stop_pipe[2] = {-1, -1};
std::atomic<bool> is_quiet = false;
int quiet_pipe[2] = {-1, -1};

void
on_stop_signal(int number)
{
	const int saved_errno = errno;

	/* timeout(1), for one, sends SIGTERM twice */
	if (requested.exchange(true) && number == SIGINT)
	{
		std::signal(number, SIG_DFL);
		std::raise(number);
	}
	[[maybe_unused]] const ssize_t written = write(stop_pipe[1], "", 1);
	errno = saved_errno;
}

void
on_quiet_signal(int)
{
	const int saved_errno = errno;

	is_quiet = true;
	[[maybe_unused]] const ssize_t written = write(quiet_pipe[1], "", 1);
	errno = saved_errno;
}

} // namespace

void
catch_stop_signals()
{
	struct sigaction action = {};

	if (pipe2(stop_pipe, O_CLOEXEC | O_NONBLOCK) != 0)
		throw std::system_error(errno, std::generic_category(), "could not create a pipe");
	action.sa_handler = on_stop_signal;
	sigaction(SIGINT, &action, nullptr);
	sigaction(SIGTERM, &action, nullptr);
	std::signal(SIGPIPE, SIG_IGN);
	/* if the caller ignores it, no child's status can be read */
	std::signal(SIGCHLD, SIG_DFL);
}

void
catch_hangup()
{
	struct sigaction action = {};

	sigaction(SIGHUP, nullptr, &action);
	if (action.sa_handler != SIG_IGN)
		action.sa_handler = on_stop_signal;
	sigaction(SIGHUP, &action, nullptr);
}

void
catch_quiet_signal()
{
	if (isatty(STDIN_FILENO) == 0 && pipe2(quiet_pipe, O_CLOEXEC | O_NONBLOCK) == 0)
		std::signal(SIGTSTP, on_quiet_signal);
}

bool
quiet_requested()
{
	return is_quiet;
}

int
quiet_descriptor()
{
	return quiet_pipe[0];
}

bool
stop_requested()
{
	return requested;
}

void
check_for_stop()
{
	if (requested)
		throw Interrupted();
}

int
stop_descriptor()
{
	return stop_pipe[0];
}

bool
sleep_unless_stopped(std::chrono::milliseconds time)
{
	pollfd stop = {stop_pipe[0], POLLIN, 0};

	poll(&stop, 1, static_cast<int>(time.count()));
	return !requested;
}

} // namespace queen::cli
