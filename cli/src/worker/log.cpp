/*
 * log.cpp: the worker's output. See log.h.
 */
#include "worker/log.h"

#include "base/text.h"
#include "output/terminal.h"

namespace queen::cli
{

namespace
{

constexpr size_t most_unwritten = 1024 * 1024;

} // namespace

Log::~Log()
{
	{
		const std::lock_guard lock(mutex_);

		is_ending_ = true;
	}
	changed_.notify_all();
	if (thread_.joinable())
		thread_.join();
}

void
Log::print(std::string text)
{
	try
	{
		/* the caller learns at once that the reader has gone, and starts no further message */
		check_output();
		add({true, std::move(text)});
	}
	catch (const Error &closed)
	{
		fail(closed);
	}
}

void
Log::relay(std::string text)
{
	if (!text.empty())
		add({false, std::move(text)});
}

void
Log::note(const std::string &text)
{
	relay("queen: " + for_terminal(text) + "\n");
}

void
Log::warn(const std::string &text)
{
	note("warning: " + text);
}

bool
Log::is_congested()
{
	const std::lock_guard lock(mutex_);

	return unwritten_ > most_unwritten;
}

std::optional<Error>
Log::error()
{
	const std::lock_guard lock(mutex_);

	return error_;
}

void
Log::flush()
{
	std::unique_lock lock(mutex_);

	changed_.wait(lock, [&] { return unwritten_ == 0; });
}

void
Log::add(Entry entry)
{
	const std::lock_guard lock(mutex_);

	if (!thread_.joinable())
		thread_ = std::thread([this] { serve(); });
	unwritten_ += entry.text.size();
	entries_.push_back(std::move(entry));
	changed_.notify_all();
}

void
Log::fail(const Error &error)
{
	const std::lock_guard lock(mutex_);

	error_ = error_.value_or(error);
	bell.ring();
}

void
Log::serve()
{
	std::unique_lock lock(mutex_);

	for (;;)
	{
		changed_.wait(lock, [&] { return is_ending_ || !entries_.empty(); });
		if (entries_.empty())
			return;

		const Entry entry = std::move(entries_.front());

		entries_.pop_front();
		lock.unlock();
		try
		{
			if (entry.is_output)
				write_output(entry.text);
			else
				std::fputs(entry.text.c_str(), stderr);
		}
		catch (const Error &refusal)
		{
			fail(refusal);
		}
		lock.lock();
		if (std::exchange(unwritten_, unwritten_ - entry.text.size()) > most_unwritten && unwritten_ <= most_unwritten)
			bell.ring();
		changed_.notify_all();
	}
}

} // namespace queen::cli
