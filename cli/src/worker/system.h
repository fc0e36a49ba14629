/*
 * system.h: descriptors and deadlines, as the worker's threads use them.
 */
#ifndef QUEEN_CLI_WORKER_SYSTEM_H
#define QUEEN_CLI_WORKER_SYSTEM_H

#include <sys/eventfd.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <system_error>
#include <utility>

namespace queen::cli
{

using Clock = std::chrono::steady_clock;
using Milliseconds = std::chrono::milliseconds;

inline constexpr Clock::time_point never = Clock::time_point::max();

/* A timeout for poll. */
inline int
milliseconds_until(Clock::time_point deadline)
{
	return static_cast<int>(
		std::clamp<std::int64_t>(std::chrono::ceil<Milliseconds>(deadline - Clock::now()).count(), 0, INT32_MAX));
}

/* When a loop must wake up next. */
struct Alarm
{
	/* Has the moment come? If not, the loop wakes up for it. */
	bool
	is_due(Clock::time_point moment)
	{
		if (moment <= Clock::now())
			return true;
		time = std::min(time, moment);
		return false;
	}

	Clock::time_point time = never;
};

/* The pause after so many failures in a row: it doubles from first to most. */
inline Milliseconds
backoff(int failures, Milliseconds first, Milliseconds most)
{
	return std::min(first * (1 << std::clamp(failures - 1, 0, 20)), most);
}

/* The same for what the database has failed to do. */
inline Milliseconds
retry_pause(int failures)
{
	return backoff(failures, Milliseconds(50), Milliseconds(5000));
}

/* Pass on the result of a system call, or throw its error. */
inline int
checked(int result, const char *what)
{
	if (result < 0)
		throw std::system_error(errno, std::generic_category(), what);
	return result;
}

class Descriptor
{
  public:
	explicit Descriptor(int number = -1) : number_(number)
	{
	}

	Descriptor(Descriptor &&other) noexcept : number_(std::exchange(other.number_, -1))
	{
	}

	~Descriptor()
	{
		reset();
	}

	void
	reset(int number = -1)
	{
		if (number_ >= 0)
			close(number_);
		number_ = number;
	}

	int
	get() const
	{
		return number_;
	}

  private:
	int number_;
};

/* Wakes a thread that is in poll: the descriptor is readable from ring until clear. */
class Bell : public Descriptor
{
  public:
	Bell() : Descriptor(checked(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK), "could not create an event descriptor"))
	{
	}

	void
	ring() const
	{
		eventfd_write(get(), 1);
	}

	void
	clear() const
	{
		eventfd_t count = 0;

		eventfd_read(get(), &count);
	}
};

} // namespace queen::cli

#endif
