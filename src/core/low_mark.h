/*
 * low_mark.h: a low-water mark, the key below which an index has no live entries. Scans start there to skip the dead
 * entries that an old snapshot keeps.
 *
 * Writers report a key with mark_tell once it is visible. A scan takes a ticket before its snapshot. It may then raise
 * the mark to the lowest key that it left, but not above a key reported since the ticket. The mark is only a hint, so a
 * scan occasionally starts at the bottom. The caller supplies the time and locks the mark. Nothing here waits.
 */
#ifndef QUEEN_CORE_LOW_MARK_H
#define QUEEN_CORE_LOW_MARK_H

#include "core/task_schedule.h"

namespace queen::core
{

inline constexpr std::int64_t mark_bottom = INT64_MIN;
inline constexpr std::int64_t mark_nothing = INT64_MAX; /* there are no live entries */

/* The interval between scans from the bottom; stretched so that they take at most 1 / bottom_share of the time. */
inline constexpr Micros bottom_interval = 5'000'000;
inline constexpr Micros bottom_share = 50;

/*
 * The lowest reported key is kept per time window. A window lasts 1 / window_share of a recent scan's duration, so that
 * a scan normally ends before its window is recycled. A scan that ends later does not raise the mark.
 */
inline constexpr std::uint32_t mark_windows = 8;
inline constexpr Micros window_share = 4;

/* The last few reports are kept singly as well, so that those just before a ticket do not hold its scan's mark back. */
inline constexpr std::uint32_t mark_recent = 4;

struct LowMark
{
	std::int64_t mark;
	Micros bottom_at;	  /* when the next scan is to begin at the bottom */
	std::uint64_t serial; /* distinguishes this mark from earlier ones in the same memory */
	std::uint64_t window; /* number of the newest window */
	Micros window_at;	  /* when that window began */
	Micros took;		  /* a decaying maximum of scan durations */
	std::int64_t told[mark_windows];
	std::uint64_t reports;
	std::int64_t recent[mark_recent];
};

/* What a scan begins with. */
struct MarkTicket
{
	std::int64_t from;
	bool bottom; /* this is the scan from the bottom that was due */
	std::uint64_t serial;
	std::uint64_t window;
	Micros at;
	std::uint64_t reports;
};

/* Initialize a mark at the bottom. */
void mark_begin(LowMark &mark, std::uint64_t serial) noexcept;

/* Start a scan. Call this before taking its snapshot. */
MarkTicket mark_ticket(LowMark &mark, Micros now) noexcept;

/* Report that a key has become visible, or visible again. */
void mark_tell(LowMark &mark, std::int64_t key) noexcept;

/* Where a scan would start now. */
std::int64_t mark_peek(const LowMark &mark, Micros now) noexcept;

/* Raise the mark during a scan that has left no live entry below `left`, or will report any that it leaves. */
void mark_advance(LowMark &mark, const MarkTicket &ticket, std::int64_t left) noexcept;

/*
 * End a scan that left no live entry below `left`; any that reappears there will be reported. `reached` is how long the
 * scan took to find its first visible entry.
 */
void mark_raise(LowMark &mark, const MarkTicket &ticket, std::int64_t left, Micros now, Micros reached) noexcept;

} // namespace queen::core

#endif
