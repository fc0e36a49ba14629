/*
 * laps.cpp: whose turn it is among many queues. See laps.h.
 *
 * Raises. Locks: those of the caller's take. Runs in backends.
 */
#include "consumer/laps.h"

#include "message/failed_deliveries.h"
#include "workqueue/rows/queue_turns.h"

namespace queen
{

namespace
{

bool
is_done(const Laps *laps)
{
	return laps->alone || laps->count == laps->most;
}

/* Each group of a log has turns of its own. */
int64
turn_key(const SetMember *member)
{
	return member->work_log != 0 ? member->queue_id : -member->group_id;
}

} // namespace

void
laps_enter(Laps *laps, SetMember *member)
{
	const Oid install_id = laps->set->install_id;

	/* a failing delivery, of whichever queue, would undo an uncommitted burial */
	if (member->work_log != 0 && failed_delivery_message_buried(install_id, member->work_log))
		laps->alone = laps->must_commit = true;
	if (!laps->in_order)
		queue_turn(install_id, turn_key(member), &member->turn);
	laps->contenders.append(
		{member, laps->in_order ? laps->contenders.count : member->turn, pg_prng_uint32(&pg_global_prng_state)});
}

void
laps_run(Laps *laps)
{
	const auto is_later = [](const Contender &a, const Contender &b) {
		return std::tie(a.turn, a.draw) > std::tie(b.turn, b.draw);
	};
	Contender *const first = laps->contenders.begin();
	Contender *end = laps->contenders.end();

	while (end > first && !is_done(laps))
	{
		const int64 share = laps->in_order ? laps->most : Max((laps->most - laps->count) / (end - first), 1);

		/* a heap, since a call may need only one of thousands */
		for (Contender *last = first; last < end; last++)
			std::push_heap(first, last + 1, is_later);
		for (int64 left = end - first; left > 0 && !is_done(laps); left--)
		{
			SetMember *&member = first[left - 1].member;

			std::pop_heap(first, first + left, is_later);
			if (!laps->take(laps, member, Min(share, laps->most - laps->count)))
				member = nullptr;
		}
		end = std::remove_if(first, end, [](const Contender &contender) { return contender.member == nullptr; });
	}
}

bool
laps_find_work_queue(const Laps *laps, SetMember *member, QueueRow *queue)
{
	(void) member_find(laps->set, member, queue);
	if (member->work_log == 0)
		member->known = Known::nothing;
	return member->work_log != 0;
}

bool
laps_note_jobs(Laps *laps, SetMember *member, const TakeResult &taken, int64 share)
{
	if (taken.count == 0 && !taken.must_commit && !taken.passed)
		member_set_idle(laps->set, member, monotonic_time(taken.until));
	else
	{
		member->known = Known::place;
		/* a queue that had to skip a message, because others had delivered, comes first in the next call */
		laps_note_turn(laps, member, taken.passed && laps->count > 0);
	}
	laps->count += taken.count;
	laps->must_commit |= taken.must_commit;
	laps->passed |= taken.passed;
	laps->alone = taken.alone;
	if (board_held() == member->work && (taken.count > 0 || member->known == Known::idle))
		board_pass_on(0);
	/* so that a second take does not meet these messages */
	CommandCounterIncrement();
	return taken.count == share && !taken.passed && !taken.must_commit;
}

void
laps_note_turn(const Laps *laps, SetMember *member, bool again)
{
	/* distinct, even if the clock is coarse */
	static constinit int64 last = 0;

	if (laps->in_order)
		return;
	last = Max(last + 1, monotonic_now());
	member->turn = again ? 0 : last;
	queue_turn_note(laps->set->install_id, turn_key(member), member->turn);
}

} // namespace queen
