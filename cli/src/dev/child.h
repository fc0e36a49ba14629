/*
 * child.h: a program of PostgreSQL that stops when this process ends, even by SIGKILL.
 */
#ifndef QUEEN_CLI_DEV_CHILD_H
#define QUEEN_CLI_DEV_CHILD_H

#include <sys/types.h>

#include <optional>
#include <string>
#include <vector>

namespace queen::cli::dev
{

class Child
{
  public:
	/*
	 * Call it in the main thread. Both streams go to the descriptor output. If folder is a descriptor, the program runs
	 * there, and it and its children keep that open.
	 */
	Child(std::vector<std::string> command, int output, int folder = -1);
	Child(const Child &) = delete;
	Child &operator=(const Child &) = delete;

	/* Sends SIGINT, which is the server's fast shutdown, and waits. */
	~Child();

	bool is_running();

	/* Waits for its end. Throws Interrupted. */
	bool succeeds();

	pid_t
	pid() const
	{
		return pid_;
	}

  private:
	pid_t pid_;
	std::optional<int> status_;
};

} // namespace queen::cli::dev

#endif
