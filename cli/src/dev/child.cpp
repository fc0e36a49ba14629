/*
 * child.cpp: a program of PostgreSQL. See child.h.
 */
#include "dev/child.h"

#include <fcntl.h>
#include <sys/prctl.h>
#include <sys/wait.h>

#include <csignal>
#include <cstdio>

#include "base/signals.h"
#include "worker/system.h"

namespace queen::cli::dev
{

namespace
{

[[noreturn]] void
execute(char *const *arguments, int output, int folder, pid_t parent)
{
	constexpr int kept = STDERR_FILENO + 1;
	sigset_t none;

	/* the terminal's signals are for the parent, which first finishes its requests */
	setsid();
	prctl(PR_SET_PDEATHSIG, SIGINT);
	if (getppid() != parent)
		_exit(EXIT_FAILURE);
	for (const int number : {SIGHUP, SIGINT, SIGTERM, SIGPIPE})
		std::signal(number, SIG_DFL);
	sigemptyset(&none);
	sigprocmask(SIG_SETMASK, &none, nullptr);
	dup2(open("/dev/null", O_RDONLY), STDIN_FILENO);
	dup2(output, STDOUT_FILENO);
	dup2(output, STDERR_FILENO);
	if (folder < 0 ? chdir("/") == 0 : fchdir(folder) == 0 && dup2(folder, kept) == kept)
	{
		closefrom(folder < 0 ? kept : kept + 1);
		execv(arguments[0], arguments);
	}
	std::perror(arguments[0]);
	_exit(EXIT_FAILURE);
}

} // namespace

Child::Child(std::vector<std::string> command, int output, int folder)
{
	const pid_t parent = getpid();
	std::vector<char *> arguments(command.size() + 1);
	sigset_t all;
	sigset_t before;

	std::transform(command.begin(), command.end(), arguments.begin(), [](std::string &word) { return word.data(); });
	/* otherwise our handler could swallow the child's SIGINT */
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &before);
	pid_ = fork();
	if (pid_ == 0)
		execute(arguments.data(), output, folder, parent);
	pthread_sigmask(SIG_SETMASK, &before, nullptr);
	checked(pid_, "could not start a process");
}

Child::~Child()
{
	if (!is_running())
		return;
	kill(pid_, SIGINT);
	TEMP_FAILURE_RETRY(waitpid(pid_, nullptr, 0));
}

bool
Child::is_running()
{
	if (int status = -1; !status_ && waitpid(pid_, &status, WNOHANG) != 0)
		status_ = status;
	return !status_;
}

bool
Child::succeeds()
{
	while (is_running() && sleep_unless_stopped(Milliseconds(10)))
		continue;
	check_for_stop();
	return status_ == 0;
}

} // namespace queen::cli::dev
