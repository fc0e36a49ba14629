/*
 * steady.cpp: the load of bench/long_run.sh. Settings: rate, batch, partitions, pushers, poppers, dedup (0 or 1),
 * periods, period (in seconds).
 *
 * A partition has one producer, which numbers its messages. Consumers check each number, so a message that is lost,
 * repeated or out of order ends the run. With dedup keys, every hundredth push is sent again, and must not arrive twice.
 * Prints a line for each period, and at the end the numbers of messages pushed, received and sent again.
 */
#include <algorithm>
#include <atomic>
#include <charconv>
#include <cstdio>
#include <deque>
#include <mutex>
#include <thread>

#include "client.h"

namespace queen::bench
{

namespace
{

constexpr long resend_every = 100;
constexpr std::chrono::seconds grace(10); /* for consumers to finish */

struct Partition
{
	std::mutex mutex;
	long pushed = 0, received = 0;
	std::deque<Clock::time_point> due; /* of each push that is not yet received whole */
};

/* Messages, and the milliseconds from when their pushes were due */
class Meter
{
  public:
	void
	note(long messages, Clock::time_point due)
	{
		const std::lock_guard lock(mutex_);

		messages_ += messages;
		delays_.push_back(std::chrono::duration<double, std::milli>(Clock::now() - due).count());
	}

	void
	print_and_reset(long seconds)
	{
		const std::lock_guard lock(mutex_);

		if (delays_.empty())
			throw std::runtime_error("no message has moved for a whole period");
		std::ranges::sort(delays_);
		std::printf("%ld %.1f %.0f ", messages_ / seconds, delays_[delays_.size() / 2],
					delays_[delays_.size() * 99 / 100]);
		messages_ = 0;
		delays_.clear();
	}

  private:
	std::mutex mutex_;
	long messages_ = 0;
	std::vector<double> delays_;
};

class Run
{
  public:
	void
	go()
	{
		in_threads(1 + pushers_ + number("poppers"), [this](long n) {
			if (n < pushers_)
				push(n);
			else if (n == pushers_)
				report();
			else
				pop();
		});
		std::printf("%ld %ld %ld\n", pushed_.load(), received_.load(), resent_.load());
	}

  private:
	void
	push(long pusher)
	{
		const bool dedup = number("dedup") != 0;
		const long own = (std::ssize(partitions_) - pusher + pushers_ - 1) / pushers_;
		std::exponential_distribution<double> gap(static_cast<double>(number("rate")) /
												  static_cast<double>(batch_ * pushers_));
		std::mt19937 random(pusher);
		Connection connection;
		Messages messages;
		Array texts(Type::text), keys(Type::text);
		Clock::time_point due = start_;

		for (long calls = 1; Clock::now() < end_; calls++)
		{
			const long index = pusher + messages.draw(own) * pushers_;
			const std::string name = std::to_string(index);
			Partition &partition = partitions_[index];

			texts.clear();
			keys.clear();
			for (long n = 0; n < batch_; n++)
			{
				texts.add(messages.next(partition.pushed++));
				if (dedup)
					keys.add(messages.dedup_key());
			}
			due += std::chrono::duration_cast<Clock::duration>(std::chrono::duration<double>(gap(random)));
			std::this_thread::sleep_until(due);
			{
				const std::lock_guard lock(partition.mutex);

				partition.due.push_back(due);
			}

			const auto send = [&] {
				if (dedup)
					connection.run("SELECT queen.push_many('q', $1, partition => $2, dedup_keys => $3)",
								   {texts, name, keys});
				else
					connection.run("SELECT queen.push_many('q', $1, partition => $2)", {texts, name});
			};

			send();
			pushes_.note(batch_, due);
			pushed_ += batch_;
			if (dedup && calls % resend_every == 0)
			{
				send();
				resent_ += batch_;
			}
		}
		pushers_done_++;
	}

	void
	receive(const std::string &name, std::string_view messages)
	{
		Partition &partition = partitions_.at(std::stol(name));
		const std::lock_guard lock(partition.mutex);

		each_element(messages, [&](std::string_view message) {
			const std::string_view digits = message.substr(Messages::order_at, Messages::order_digits);
			long order = 0;

			std::from_chars(digits.begin(), digits.end(), order);
			if (order - Messages::first_order != partition.received)
				throw std::runtime_error("partition " + name + " delivered " + std::string(message) +
										 " instead of message " + std::to_string(partition.received));
			if (++partition.received % batch_ == 0)
			{
				deliveries_.note(batch_, partition.due.front());
				partition.due.pop_front();
				received_ += batch_;
			}
		});
	}

	void
	pop()
	{
		const std::string sql = "SELECT lease, partition, messages FROM queen.pop_many('q', max_messages => " +
								std::to_string(batch_ * 10) + ", max_partitions => 10, ack => $1)";
		Connection connection;
		Array leases(Type::uuid);

		while (leases.size() > 0 || pushers_done_ < pushers_ || received_ < pushed_)
		{
			const Result result = connection.run(sql, {leases});

			if (Clock::now() > end_ + grace)
				throw std::runtime_error("the consumers have not caught up");
			leases.clear();
			for (int row = 0; row < result.rows(); row++)
			{
				leases.add(result.get(row, 0));
				receive(std::string(result.get(row, 1)), result.get(row, 2));
			}
			if (leases.size() == 0)
				connection.run("CALL queen.wait('q', timeout => '1 s')");
		}
	}

	void
	report()
	{
		for (Clock::time_point next = start_ + period_; next <= end_; next += period_)
		{
			std::this_thread::sleep_until(next);
			pushes_.print_and_reset(period_.count());
			deliveries_.print_and_reset(period_.count());
			std::printf("\n");
			std::fflush(stdout);
		}
	}

	const long batch_ = number("batch"), pushers_ = std::min(number("pushers"), number("partitions"));
	const std::chrono::seconds period_{number("period")};
	const Clock::time_point start_ = Clock::now(), end_ = start_ + number("periods") * period_;
	std::vector<Partition> partitions_ = std::vector<Partition>(number("partitions"));
	std::atomic<long> pushed_ = 0, received_ = 0, resent_ = 0, pushers_done_ = 0;
	Meter pushes_, deliveries_;
};

} // namespace

void
run_steady()
{
	Run().go();
}

} // namespace queen::bench
