/*
 * low_mark.cpp: a low-water mark for index scans. See low_mark.h.
 */
#include "core/low_mark.h"

#include <algorithm>

#include "core/assertion.h"

namespace queen::core
{

namespace
{

/* Is a scan from the bottom due? Also true if the clock has stepped back by more than the longest interval. */
bool
is_bottom_due(const LowMark &mark, Micros now) noexcept
{
	return now >= mark.bottom_at || mark.bottom_at - now > bottom_interval * bottom_share;
}

/* Is the newest window old enough to close? Also true if the clock has stepped back. */
bool
is_wide(const LowMark &mark, Micros now) noexcept
{
	return now < mark.window_at || now - mark.window_at >= mark.took / window_share;
}

} // namespace

void
mark_begin(LowMark &mark, std::uint64_t serial) noexcept
{
	mark = {};
	mark.mark = mark_bottom;
	mark.serial = serial;
	mark.told[0] = mark_nothing;
}

MarkTicket
mark_ticket(LowMark &mark, Micros now) noexcept
{
	MarkTicket ticket = {mark.mark, false, mark.serial, 0, now, mark.reports};

	/* separate later reports from earlier ones */
	if (mark.told[mark.window % mark_windows] != mark_nothing && is_wide(mark, now))
	{
		mark.window++;
		mark.window_at = now;
		mark.told[mark.window % mark_windows] = mark_nothing;
	}
	ticket.window = mark.window;
	if (is_bottom_due(mark, now))
	{
		ticket.from = mark_bottom;
		ticket.bottom = true;
		/* other scans keep starting at the mark meanwhile */
		mark.bottom_at = now + bottom_interval;
	}
	return ticket;
}

void
mark_tell(LowMark &mark, std::int64_t key) noexcept
{
	std::int64_t &told = mark.told[mark.window % mark_windows];

	told = std::min(told, key);
	mark.recent[mark.reports++ % mark_recent] = key;
	mark.mark = std::min(mark.mark, key);
}

std::int64_t
mark_peek(const LowMark &mark, Micros now) noexcept
{
	return is_bottom_due(mark, now) ? mark_bottom : mark.mark;
}

void
mark_advance(LowMark &mark, const MarkTicket &ticket, std::int64_t left) noexcept
{
	if (mark.serial != ticket.serial)
		return;
	QUEEN_ASSERT(ticket.window <= mark.window && ticket.reports <= mark.reports);
	if (mark.reports - ticket.reports <= mark_recent)
		for (std::uint64_t report = ticket.reports; report < mark.reports; report++)
			left = std::min(left, mark.recent[report % mark_recent]);
	else if (mark.window - ticket.window < mark_windows)
		for (std::uint64_t window = ticket.window; window <= mark.window; window++)
			left = std::min(left, mark.told[window % mark_windows]);
	else
		return;
	mark.mark = std::max(mark.mark, left);
}

void
mark_raise(LowMark &mark, const MarkTicket &ticket, std::int64_t left, Micros now, Micros reached) noexcept
{
	if (mark.serial != ticket.serial)
		return;
	mark.took = std::max(now - ticket.at, mark.took - mark.took / 16);
	if (ticket.bottom)
		mark.bottom_at = now + std::max(bottom_interval, std::min(reached, bottom_interval) * bottom_share);
	mark_advance(mark, ticket, left);
}

} // namespace queen::core
