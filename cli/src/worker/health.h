/*
 * health.h: what the worker tells an orchestrator. ui/health_server.h serves it.
 */
#ifndef QUEEN_CLI_WORKER_HEALTH_H
#define QUEEN_CLI_WORKER_HEALTH_H

#include <atomic>

#include "worker/system.h"

namespace queen::cli
{

/* For any thread. Anybody may ask, so a trouble is a literal, which names no server or role; null means none. */
class Health
{
  public:
	static constexpr std::chrono::seconds interval{10};
	static constexpr const char *starting = "the worker is starting";

	/* The main thread calls it at least once in each interval. */
	void
	note_turn(const char *trouble, bool needs_restart)
	{
		stuck_at_ = Clock::now() + 6 * interval;
		trouble_ = trouble;
		needs_restart_ = needs_restart;
	}

	const char *
	why_not_live() const
	{
		if (needs_restart_)
			return "the database refuses the worker's login";
		return Clock::now() >= stuck_at_.load() ? "the worker's loop is stuck" : nullptr;
	}

	const char *
	why_not_ready() const
	{
		const char *stuck = why_not_live();

		return stuck != nullptr ? stuck : trouble_.load();
	}

  private:
	std::atomic<Clock::time_point> stuck_at_ = never;
	std::atomic<const char *> trouble_ = starting;
	std::atomic<bool> needs_restart_ = false;
};

} // namespace queen::cli

#endif
