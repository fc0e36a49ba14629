/*
 * waiter.cpp: the thread that sleeps in queen.worker_wait. See waiter.h.
 */
#include "worker/waiter.h"

namespace queen::cli
{

namespace
{

/* After news, the loop has so long to say which wait is next. Parking at once would cost it a wake for each message. */
constexpr Milliseconds decision_time(250);

constexpr Milliseconds return_time(500);

} // namespace

Waiter::Waiter(const Server &server, const Protocol &protocol, const Bell &bell)
	: server_(server), protocol_(protocol), bell_(bell), thread_([this] { serve(); })
{
}

Waiter::~Waiter()
{
	retire();
	thread_.join();
}

Waiter::Hearing
Waiter::listen()
{
	const std::lock_guard lock(mutex_);

	/* the caller has yet to see that news */
	if (!news_.empty())
		return Hearing::listens;
	wanted_ = Mode::listening;
	changed_.notify_all();
	if (present_ == Mode::none || (present_ == Mode::listening && !is_stale_))
		return Hearing::listens;
	return std::exchange(is_woken_, true) ? Hearing::deaf : Hearing::needs_wake;
}

void
Waiter::park()
{
	const std::lock_guard lock(mutex_);

	wanted_ = Mode::parked;
	changed_.notify_all();
}

void
Waiter::stand_by(Clock::time_point until)
{
	const std::lock_guard lock(mutex_);

	resume_at_ = until;
	changed_.notify_all();
}

void
Waiter::renew()
{
	const std::lock_guard lock(mutex_);

	is_stale_ = true;
	is_woken_ = false;
	changed_.notify_all();
}

void
Waiter::retire()
{
	const std::lock_guard lock(mutex_);

	is_retired_ = true;
	changed_.notify_all();
}

void
Waiter::await_return()
{
	std::unique_lock lock(mutex_);

	changed_.wait_for(lock, return_time, [&] { return present_ == Mode::none; });
}

std::vector<Waiter::News>
Waiter::take_news()
{
	const std::lock_guard lock(mutex_);

	return std::exchange(news_, {});
}

void
Waiter::serve()
{
	const auto has_orders = [&] { return wanted_ != Mode::none || is_retired_; };
	std::unique_lock lock(mutex_);

	changed_.wait(lock, has_orders);
	for (int failures = 0; !is_retired_;)
	{
		if (const Clock::time_point until = resume_at_; Clock::now() < until)
		{
			changed_.wait_until(lock, until);
			continue;
		}

		const bool on_queues = wanted_ == Mode::listening;
		const bool reconnects = std::exchange(is_stale_, false);

		present_ = on_queues ? Mode::listening : Mode::parked;
		is_woken_ = false;
		lock.unlock();

		News news = wait(on_queues, reconnects);

		lock.lock();
		present_ = Mode::none;
		if (on_queues)
			wanted_ = Mode::none;
		failures = news.error ? failures + 1 : 0;
		news_.push_back(std::move(news));
		bell_.ring();
		changed_.notify_all();
		if (failures > 0)
			changed_.wait_for(lock, retry_pause(failures), [&] { return is_stale_ || is_retired_; });
		changed_.wait_for(lock, decision_time, has_orders);
	}
}

Waiter::News
Waiter::wait(bool on_queues, bool reconnects)
{
	try
	{
		if (reconnects)
			connection_.reset();
		if (!connection_)
			connection_ = server_.connect();
		return {protocol_.wait(*connection_, on_queues), on_queues};
	}
	catch (const Error &error)
	{
		/* cancelled by an admin, or by the role's statement_timeout */
		if (error.sqlstate == "57014" && connection_)
			return {};
		connection_.reset();
		return {.error = error};
	}
	catch (const std::exception &error)
	{
		connection_.reset();
		return {.error = Error(error.what())};
	}
}

} // namespace queen::cli
