/*
 * waker.cpp: a loop's second connection. See waker.h.
 */
#include "worker/waker.h"

namespace queen::cli
{

Waker::Waker(const Server &server, const Protocol &protocol)
	: server_(server), protocol_(protocol), thread_([this] { serve(); })
{
}

Waker::~Waker()
{
	{
		const std::lock_guard lock(mutex_);

		is_ending_ = true;
	}
	changed_.notify_one();
	thread_.join();
}

void
Waker::wake_at(Clock::time_point time)
{
	const std::lock_guard lock(mutex_);

	if (time < std::exchange(wake_at_, time))
		changed_.notify_one();
}

void
Waker::renew()
{
	is_stale_ = true;
}

void
Waker::serve()
{
	for (std::unique_lock lock(mutex_); !is_ending_;)
		if (const Clock::time_point time = wake_at_; Clock::now() < time)
			changed_.wait_until(lock, time);
		else
		{
			wake_at_ = Clock::now() + interval;
			lock.unlock();
			wake();
			lock.lock();
		}
}

void
Waker::wake()
{
	if (is_stale_.exchange(false))
		connection_.reset();
	/* a connection that has been idle may be dead, so a new one gets a second try */
	for (int tries = connection_ ? 2 : 1; tries > 0; tries--)
		try
		{
			if (!connection_)
				connection_ = server_.connect();
			return protocol_.wake(*connection_);
		}
		catch (const std::exception &)
		{
			/* the call ends by itself, and the loop reports what is wrong */
			connection_.reset();
		}
}

} // namespace queen::cli
