/*
 * take.cpp: taking a worker's deliveries. See take.h.
 *
 * Raises. Locks: the rows and cursors that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "consumer/take.h"

#include <algorithm>

#include "consumer/list_wait.h"
#include "log/pop/consumer.h"
#include "log/pop/dispatch.h"
#include "message/failed_deliveries.h"

namespace queen
{

namespace
{

bool
take_jobs(WorkerTake *take, SetMember *member, int64 share)
{
	QueueRow queue;

	if (!laps_find_work_queue(take, member, &queue))
		return false;

	const TakeResult taken = take_for_worker(&take->deliveries, &queue, share);

	take->lacks_defaults[(int) QueueKind::work] |= taken.count > 0 && queue_extra(&queue, library_extra) == nullptr;
	return laps_note_jobs(take, member, taken, share);
}

bool
take_partitions(WorkerTake *take, SetMember *member, int64 share)
{
	WorkerDeliveries *deliveries = &take->deliveries;
	const int64 partitions = Min(share, max_pop_partitions);
	const ServeLimits limits = {take->max_messages - deliveries->log_messages, partitions, nullptr,
								take->reported.leases};
	const Consumer consumer = {member->queue, member->group};
	core::hotlist::Micros until;
	ConsumerState state;
	LeaseArrays arrays;

	consumer_find(&consumer, &state);
	if (state.find != ConsumerFind::there || !consumer_may_take(&state))
	{
		member->known = Known::nothing;
		return false;
	}

	const ClaimRequest request = {&state.queue, &state.group, lessee_lease_time(deliveries->lessee, &state.queue),
								  false, &state.admission};
	const PopSink sink = {nullptr, &arrays};

	group_touch(&state.group);
	lease_arrays_open(&arrays, deliveries, (int) take->batch_size);

	const bool served = serve(&request, &limits, &sink, &until);
	const int64 taken = deliveries->count - take->count;

	lease_arrays_close(&arrays);
	admission_close(&state.admission);
	take->count += taken;
	/* it has buried or skipped a message, which a failing delivery must not undo */
	take->must_commit |= served && taken == 0;
	take->alone =
		(served && taken == 0) || deliveries->has_lone_retry || deliveries->log_messages == take->max_messages;
	take->lacks_defaults[(int) QueueKind::log] |= taken > 0 && state.group.library_defaults == nullptr;
	if (served)
		laps_note_turn(take, member);
	return taken == partitions;
}

bool
take_from(Laps *laps, SetMember *member, int64 share)
{
	auto *take = static_cast<WorkerTake *>(laps);

	MemoryContextReset(CurrentMemoryContext);

	const bool has_more = (member->work_log != 0 ? take_jobs : take_partitions)(take, member, share);

	take->alone |= worker_deliveries_are_full(&take->deliveries);
	return has_more;
}

bool
may_have_work(WorkerTake *take, SetMember *member)
{
	/* shared memory learns only at the commit that a partition, or a place under a limit, is free */
	const bool has_ended = std::ranges::binary_search(take->reported.queues, member->queue_id);

	if (has_ended && member->problem == MemberProblem::none && member->known != Known::nothing)
		return member->work_log != 0 || member->group_id != 0;
	/* a take is no dearer than a look */
	if (member->work_log != 0 && member->problem == MemberProblem::none && member->known != Known::nothing)
		return !member_is_idle(take->set, member);
	MemoryContextReset(CurrentMemoryContext);
	return (member_is_ready(take->set, member) || (has_ended && member->group_id != 0)) &&
		   member->problem == MemberProblem::none;
}

WaitLook
look_for_deliveries(void *arg)
{
	auto *take = (WorkerTake *) arg;
	MemoryContext per_take = AllocSetContextCreate(CurrentMemoryContext, "queen worker take", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(per_take);
	const auto consider = [&](SetMember *member) {
		if (may_have_work(take, member))
			laps_enter(take, member);
	};

	(void) queue_set_check_install(take->set);
	if (take->reported.queues.count == 0)
		std::ranges::for_each(take->set->pending, consider);
	else
		for (SetMember &member : take->set->members)
			consider(&member);
	laps_run(take);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(per_take);
	return {true};
}

/* Such a worker starts nothing before the commit, so a rollback need not be a failed attempt. */
bool
commits_first(const WorkerTake *take)
{
	return take->deliveries.lessee->take != 0 && !IsTransactionBlock();
}

} // namespace

void
worker_take(WorkerTake *take)
{
	const WaitCalls calls = {look_for_deliveries, take};

	take->take = take_from;
	take->contenders.reserve(1);
	take->contenders.count = 0;
	PG_TRY();
	{
		(void) queue_set_wait(take->set, &calls, 0);
	}
	PG_CATCH();
	{
		if (commits_first(take) && geterrcode() == ERRCODE_QUERY_CANCELED)
			failed_delivery_excuse();
		PG_RE_THROW();
	}
	PG_END_TRY();
	/* from here on, a message can fail the statement only if it cannot be converted for the client */
	if (commits_first(take) && take->count > 0 && pg_get_client_encoding() == GetDatabaseEncoding())
		failed_delivery_excuse();
	/* members that were idle may have been looked at */
	if (take->reported.queues.count > 0)
		take->set->until = 0;
	take->reported = {};
}

} // namespace queen
