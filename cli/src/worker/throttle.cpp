/*
 * throttle.cpp: slows the worker down while its handler is down. See throttle.h.
 */
#include "worker/throttle.h"

namespace queen::cli
{

namespace
{

using namespace std::chrono_literals;

constexpr Milliseconds first_pause = 100ms;
constexpr Milliseconds longest_pause = 30s;

/* It outgrows the pause, so that messages that keep coming back leave turns for the others. */
constexpr Milliseconds first_delay = 500ms;
constexpr Milliseconds longest_delay = 5min;

constexpr size_t failures_of_an_outage = 10;
constexpr size_t most_suspects = 10000;

} // namespace

void
Throttle::pause(const Task &task, Milliseconds least)
{
	const Clock::time_point now = Clock::now();

	/* the tasks that were running when it went down count as one */
	if (task.taken_at >= paused_at_ || pauses_ == 0)
	{
		pauses_++;
		paused_at_ = now;
	}
	resume_at = std::max(resume_at, now + backoff(pauses_, first_pause, longest_pause));
	resume_at = std::max(resume_at, now + std::min(least, longest_pause));
}

void
Throttle::judge(Task &task)
{
	Verdict &verdict = task.verdict;
	const std::string &id = task.delivery.message_id;

	if (verdict.kind == Verdict::completed || verdict.kind == Verdict::hopeless)
	{
		answered_at_ = std::max(answered_at_, task.taken_at);
		pauses_ = 0;
		failing_.clear();
		suspects_.erase(id);
	}
	else if (verdict.kind == Verdict::failed && minds_failures_)
	{
		if (failing_.size() < failures_of_an_outage)
			failing_.insert(id);
		if (failing_.size() == failures_of_an_outage)
			pause(task, {});
	}
	else if (verdict.kind == Verdict::unanswered || verdict.kind == Verdict::unavailable)
	{
		if (suspects_.size() == most_suspects)
			suspects_.clear();

		Suspect &suspect = suspects_[id];

		/* only later requests speak against it: an endpoint that shuts down still answers those that it has */
		if (std::exchange(suspect.returned_at, Clock::now()) < answered_at_ && verdict.kind == Verdict::unanswered)
		{
			verdict.kind = Verdict::failed;
			return;
		}
		pause(task, verdict.delay.value_or(0ms));
		verdict.delay = verdict.delay.value_or(backoff(++suspect.returns, first_delay, longest_delay));
	}
}

} // namespace queen::cli
