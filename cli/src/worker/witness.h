/*
 * witness.h: a process that tells the server each second that a pooled worker lives, and at last that it has died.
 */
#ifndef QUEEN_CLI_WORKER_WITNESS_H
#define QUEEN_CLI_WORKER_WITNESS_H

#include "db/connection.h"
#include "worker/system.h"

namespace queen::cli
{

class Witness
{
  public:
	/* The program's only argument in that process. */
	static constexpr const char *argument = "--witness";

	explicit Witness(std::string worker);
	~Witness();

	/* Replaces the earlier one. Without one, the worker's death may only show later. */
	void start(const Connection &connection);

	[[noreturn]] static void testify();

  private:
	void end();

	const std::string worker_;
	Descriptor orders_;
	pid_t pid_ = 0;
	Clock::time_point start_at_;
};

} // namespace queen::cli

#endif
