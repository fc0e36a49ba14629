/*
 * verdict.h: what a claim reports to the hot-list about a candidate.
 */
#ifndef QUEEN_CORE_HOTLIST_VERDICT_H
#define QUEEN_CORE_HOTLIST_VERDICT_H

#include <cstdint>

namespace queen::core
{

enum class Verdict : std::uint8_t
{
	none,		 /* the call's budget ran out first, or its transaction rolled back */
	took,		 /* got messages or a dead letter; the cursor stays locked until the transaction ends */
	empty,		 /* certainly has no messages */
	leased,		 /* unavailable until a lease expires or is released */
	deferred,	 /* a nack or a queue option imposes a wait that only moving the cursor can shorten */
	locked,		 /* another transaction has locked the cursor, or is creating it */
	behind_push, /* the next message belongs to a push that has not ended */
};

inline constexpr int verdict_count = 7;

} // namespace queen::core

#endif
