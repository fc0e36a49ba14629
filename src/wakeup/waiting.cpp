/*
 * waiting.cpp: the loop that waits for work. See waiting.h.
 *
 * Raises what the look raises, and when the session is cancelled; waiting_participant then leaves the gates. Runs in
 * backends.
 */
#include "wakeup/waiting.h"

#include "server/clock.h"
#include "server/settings.h"
#include "server/tables/relations.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* After reading the tables, a waiter rests this many times as long as the read took. */
constexpr hot::Micros look_share = 10;

/*
 * Look for work, and set *rest to the earliest time of the next look. Frees the previous look's memory, because a wait
 * may last a day.
 */
WaitLook
look_and_time(const WaitCalls *calls, Oid install_id, MemoryContext per_look, hot::Micros *rest)
{
	const hot::Micros began = monotonic_now();
	MemoryContext caller;
	WaitLook found;
	hot::Micros now;

	MemoryContextReset(per_look);
	caller = MemoryContextSwitchTo(per_look);
	found = calls->in_transaction ? look_and_unlock(calls, install_id) : calls->look(calls->arg);
	MemoryContextSwitchTo(caller);
	now = monotonic_now();
	*rest = found.ring.id == 0 ? now + look_share * (now - began) : now;
	return found;
}

/* Is a look needed, or does shared memory have the answer? Sets found->ready if the ring alone shows work. */
bool
needs_look(const WaitCalls *calls, WaitLook *found, uint64 generation, bool event)
{
	/* only here does a waiter learn that the extension was dropped or the queue replaced */
	AcceptInvalidationMessages();
	if (event || found->ring.id == 0 || names_generation() != generation || monotonic_now() >= found->until)
		return true;

	const RingNews news = calls->ring_news(found->ring);

	found->ready = news == RingNews::ready && calls->ready_is_enough && !found->limited;
	return news != RingNews::nothing && !found->ready;
}

} // namespace

void
keep_locks_if(FunctionRef<bool()> fn)
{
	const TransactionId xid = GetCurrentTransactionIdIfAny();
	ResourceOwner outer = CurrentResourceOwner;
	ResourceOwner own = ResourceOwnerCreate(outer, "queen look");
	CommandId command;
	bool keep;

	/* the counter advances only after a write */
	CommandCounterIncrement();
	command = GetCurrentCommandId(false);
	/* after an error, the abort releases this owner with its parent */
	CurrentResourceOwner = own;
	keep = fn();
	CommandCounterIncrement();
	if (!keep && GetCurrentCommandId(false) == command && GetCurrentTransactionIdIfAny() == xid)
		LockReleaseCurrentOwner(nullptr, 0);
	/* as when a portal is dropped: the remaining locks pass to the parent */
	ResourceOwnerRelease(own, RESOURCE_RELEASE_BEFORE_LOCKS, true, false);
	ResourceOwnerRelease(own, RESOURCE_RELEASE_LOCKS, true, false);
	ResourceOwnerRelease(own, RESOURCE_RELEASE_AFTER_LOCKS, true, false);
	CurrentResourceOwner = outer;
	ResourceOwnerDelete(own);
}

WaitLook
look_and_unlock(const WaitCalls *calls, Oid install_id)
{
	WaitLook found;

	keep_locks_if([&] {
		lock_extension();
		/* the type of the caller's result went with the old tables */
		if (own_install_id() != install_id)
			ereport(ERROR, (errcode(ERRCODE_UNDEFINED_TABLE),
							errmsg("extension queen was dropped while this call was waiting"), errhint("Try again.")));
		found = calls->look(calls->arg);
		return found.ready;
	});
	return found;
}

bool
wait_for_work(const WaitCalls *calls, int64 timeout)
{
	const hot::Micros deadline = monotonic_now() + timeout;
	MemoryContext per_look = AllocSetContextCreate(CurrentMemoryContext, "queen wait", ALLOCSET_DEFAULT_SIZES);
	const hot::Micros max_delay = (hot::Micros) setting_wait_poll_interval * 1000;
	const hot::Micros min_delay = max_delay / first_poll_divisor;
	hot::Micros delay = min_delay;
	hot::Micros rest;
	const Oid install_id = own_install_id();
	WaitLook found = look_and_time(calls, install_id, per_look, &rest);
	uint64 generation = names_generation();

	while (!found.ready && monotonic_now() < deadline && !(calls->in_transaction && tables_are_awaited()))
	{
		const hot::Micros now = monotonic_now();
		const hot::Micros poll = Max(delay == max_delay ? next_poll(now, delay) : now + delay, rest);
		const hot::Micros parked = found.ring.id != 0 ? gates_unattended_deadline() : hot::never;
		bool event;

		gates_answer();
		if (gates_sleep(std::min({poll, parked, found.until, deadline}), Min(rest, now + max_delay)))
		{
			delay = min_delay;
			if (setting_hotlist_traces(calls->queue.data, calls->queue.size))
				ereport(LOG, (errmsg("queen: hot-list trace: queue \"%s\": woke a waiting consumer",
									 name_to_cstring(calls->queue))));
		}
		else
			delay = Min(2 * delay, max_delay);
		event = gates_told_event();
		gates_again();
		if (needs_look(calls, &found, generation, event))
		{
			found = look_and_time(calls, install_id, per_look, &rest);
			generation = names_generation();
		}
	}
	gates_leave(found.ready ? Leave::served : Leave::nothing);
	MemoryContextDelete(per_look);
	return found.ready;
}

} // namespace queen
