/*
 * client.h: what the client's modes share: settings, threads, and messages that all differ.
 */
#ifndef QUEEN_BENCH_CLIENT_H
#define QUEEN_BENCH_CLIENT_H

#include <chrono>
#include <functional>
#include <random>

#include "wire.h"

namespace queen::bench
{

using Clock = std::chrono::steady_clock;

/* The NAME=VALUE arguments. One that a mode asks for must be there. */
const std::string &setting(const std::string &name);
long number(const std::string &name);

/* Runs work(0) to work(count - 1) at once. An exception ends the program. */
void in_threads(long count, const std::function<void(long)> &work);

void run_side(bool adds);
void run_founding();
void run_steady();

/* JSON objects of 200 bytes. 64 of them are random digits, so that compression gains no more than in an application. */
class Messages
{
  public:
	static constexpr std::size_t order_at = 10;
	static constexpr std::size_t order_digits = 12;
	static constexpr long first_order = 100'000'000'000;
	static constexpr std::size_t hex_digits = 32;

	std::string_view
	next(long order)
	{
		put_number(order_at, order_digits, first_order + order);
		put_number(amount_at_, 4, 1000 + draw(9000));
		put_hex(&text_[customer_at_]);
		put_hex(&text_[token_at_]);
		return text_;
	}
	std::string_view
	next()
	{
		return next(draw(first_order));
	}

	std::string_view
	dedup_key()
	{
		put_hex(key_.data());
		return key_;
	}

	long
	draw(long below)
	{
		return static_cast<long>(random_() % below);
	}

  private:
	void
	put_number(std::size_t at, std::size_t digits, long value)
	{
		for (; digits-- > 0; value /= 10)
			text_[at + digits] = static_cast<char>('0' + value % 10);
	}

	void
	put_hex(char *to)
	{
		for (std::size_t half = 0; half < 2; half++)
			for (std::uint64_t bits = random_(), n = 0; n < hex_digits / 2; n++, bits >>= 4)
				*to++ = "0123456789abcdef"[bits & 15];
	}

	std::mt19937_64 random_{std::random_device{}()};
	std::string key_ = std::string(hex_digits, '0');
	std::string text_ = R"({"order": 000000000000, "customer": "CCCCCCCCCCCCCCCCCCCCCCCCCCCCCCCC", "state": "packed", )"
						R"("amount": AAAA.25, "note": "as an application would push it", )"
						R"("tracking": "TTTTTTTTTTTTTTTTTTTTTTTTTTTTTTTT"})";
	std::size_t customer_at_ = text_.find('C'), amount_at_ = text_.find('A'), token_at_ = text_.find('T');
};

} // namespace queen::bench

#endif
