/*
 * waiter.cpp: the thread that sleeps in queen.wait_any. See waiter.h.
 */
#include "worker/waiter.h"

#include "worker/calls.h"

namespace queen::cli
{

namespace
{

/* Behind a pooler, the wait of a worker that was killed keeps a server connection for up to this long. */
constexpr std::chrono::seconds longest_wait(30);

} // namespace

Waiter::Waiter(Connect connect, bool cancels, std::vector<std::string> queues, std::string group, const Bell &bell)
	: connect_(std::move(connect)), cancels_(cancels), queues_(std::move(queues)), group_(std::move(group)),
	  bell_(bell), thread_([this] { serve(); })
{
}

Waiter::~Waiter()
{
	{
		const std::lock_guard lock(mutex_);

		is_ending_ = true;
	}
	cancel_.ring();
	changed_.notify_one();
	thread_.join();
}

void
Waiter::ask()
{
	const std::lock_guard lock(mutex_);

	if (!news_ && !std::exchange(is_asked_, true))
		changed_.notify_one();
}

std::optional<Waiter::News>
Waiter::take_news()
{
	const std::lock_guard lock(mutex_);

	return std::exchange(news_, std::nullopt);
}

void
Waiter::serve()
{
	std::unique_lock lock(mutex_);

	for (;;)
	{
		changed_.wait(lock, [&] { return is_asked_ || is_ending_; });
		if (is_ending_)
			return;
		lock.unlock();

		News news = wait();

		lock.lock();
		news_ = std::move(news);
		is_asked_ = false;
		bell_.ring();
	}
}

Waiter::News
Waiter::wait()
{
	bool is_set_up = false;

	try
	{
		if (!connection_)
		{
			connection_ = connect_();
			connection_->cancel_descriptor = cancels_ ? cancel_.get() : -1;
			connection_->time_limit = 2 * longest_wait;
			use_read_committed(*connection_);
		}
		is_set_up = true;
		return {wait_for_messages(*connection_, queues_, group_, longest_wait)};
	}
	catch (const Error &error)
	{
		/* the role's statement_timeout is shorter than the wait */
		if (error.sqlstate == "57014" && is_set_up)
			return {};
		connection_.reset();
		return {{}, error};
	}
	catch (const std::exception &error)
	{
		return {{}, Error(error.what())};
	}
}

} // namespace queen::cli
