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

bool
Log::Outlet::is_congested() const
{
	return added - written > most_unwritten;
}

Log::~Log()
{
	flush();
	{
		const std::lock_guard lock(mutex_);

		is_ending_ = true;
	}
	changed_.notify_all();
	for (Outlet *outlet : {&output_, &errors_})
		if (outlet->thread.joinable())
			outlet->thread.join();
}

void
Log::print(std::string text)
{
	try
	{
		/* the caller learns at once that the reader has gone, and starts no further message */
		check_output();
		add(output_, std::move(text));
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
		add(errors_, std::move(text));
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

	return output_.is_congested() || errors_.is_congested();
}

bool
Log::is_relay_congested()
{
	const std::lock_guard lock(mutex_);

	return errors_.is_congested();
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

	changed_.wait(lock, [&] { return output_.written == output_.added && errors_.written == errors_.added; });
}

void
Log::add(Outlet &outlet, std::string text)
{
	const std::lock_guard lock(mutex_);

	if (!outlet.thread.joinable())
		outlet.thread = std::thread([this, &outlet] { serve(outlet); });
	outlet.added += text.size();
	outlet.entries.push_back({std::move(text), &outlet == &output_ ? errors_.added : 0});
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
Log::serve(Outlet &outlet)
{
	std::unique_lock lock(mutex_);

	for (;;)
	{
		changed_.wait(lock, [&] {
			return is_ending_ || (!outlet.entries.empty() && outlet.entries.front().follows <= errors_.written);
		});
		if (outlet.entries.empty())
			return;

		const Entry entry = std::move(outlet.entries.front());

		outlet.entries.pop_front();
		lock.unlock();
		try
		{
			if (&outlet == &output_)
				write_output(entry.text);
			else
				std::fputs(entry.text.c_str(), stderr);
		}
		catch (const Error &refusal)
		{
			fail(refusal);
		}
		lock.lock();

		const bool was_congested = outlet.is_congested();

		outlet.written += entry.text.size();
		if (was_congested && !outlet.is_congested())
			bell.ring();
		changed_.notify_all();
	}
}

} // namespace queen::cli
