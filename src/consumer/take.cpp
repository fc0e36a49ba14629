/*
 * take.cpp: taking a worker's deliveries. See take.h.
 *
 * Raises. Locks: the rows and cursors that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "consumer/take.h"

#include "consumer/list_wait.h"
#include "consumer/test_rights.h"
#include "log/pop/consumer.h"
#include "log/pop/dispatch.h"
#include "log/push/flush.h"
#include "message/failed_deliveries.h"
#include "server/calls/sql_call.h"
#include "server/transactions/subtransaction.h"
#include "server/transactions/test_mode.h"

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
take_partitions(WorkerTake *take, SetMember *member, int64 share, int64 batch_size, int64 messages)
{
	WorkerDeliveries *deliveries = &take->deliveries;
	const int64 before = deliveries->count;
	const int64 most = Min(take->max_messages, deliveries->log_messages + messages);
	const int64 partitions = Min(share, max_pop_partitions);
	const ServeLimits limits = {most - deliveries->log_messages, partitions, nullptr, take->reported.leases};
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
	lease_arrays_open(&arrays, deliveries, (int) batch_size);

	const bool served = serve(&request, &limits, &sink, &until);
	const int64 taken = deliveries->count - before;

	lease_arrays_close(&arrays);
	admission_close(&state.admission);
	/* it has buried or skipped a message, which a failing delivery must not undo */
	take->must_commit |= served && taken == 0;
	take->alone =
		(served && taken == 0) || deliveries->has_lone_retry || deliveries->log_messages == take->max_messages;
	take->lacks_defaults[(int) QueueKind::log] |= taken > 0 && state.group.library_defaults == nullptr;
	if (served)
		laps_note_turn(take, member);
	return taken == partitions || deliveries->log_messages == most;
}

int64
divide_up(int64 amount, int64 unit)
{
	return (amount + unit - 1) / unit;
}

bool
take_share(WorkerTake *take, SetMember *member, int64 share)
{
	const WorkerDeliveries *deliveries = &take->deliveries;
	const int64 counted = take->count;
	const int64 leases_before = deliveries->count;
	const int64 messages_before = deliveries->log_messages;
	const bool is_log = member->work_log == 0;
	SourceLimit *limit = take->limits.of(member);
	const int64 slot_size = is_log ? limit->messages_per_slot : limit->per_slot;
	const int64 slots = take->takes_ahead ? divide_up(share, slot_size) : Min(share, limit->slots);
	/* short leases must not leave the room ahead unused */
	const int64 wanted =
		Min(take->takes_ahead ? Max(share, slots * limit->per_slot) : slots * limit->per_slot, max_dequeue_messages);

	if (slots == 0)
		return false;

	const bool has_more = is_log ? take_partitions(take, member, wanted, limit->batch_size, slots * slot_size)
								 : take_jobs(take, member, wanted);
	const int64 leases = deliveries->count - leases_before;
	const int64 messages = is_log ? deliveries->log_messages - messages_before : leases;
	const int64 used = Max(divide_up(leases, limit->per_slot), divide_up(messages, slot_size));

	take->count = Min(counted + (take->takes_ahead ? messages : used), take->most);
	if (!take->takes_ahead)
		limit->slots -= used;
	take->has_full_queue |= limit->slots == 0 && take->ahead == 0;
	take->alone |= worker_deliveries_are_full(deliveries);
	return has_more;
}

bool
take_from(Laps *laps, SetMember *member, int64 share)
{
	auto *take = static_cast<WorkerTake *>(laps);

	MemoryContextReset(CurrentMemoryContext);
	if (!take->is_careful)
		return take_share(take, member, share);

	const WorkerTake before = *take;
	SourceLimit *limit = take->limits.of(member);
	const int64 free_slots = limit->slots;
	StringInfo text = &take->deliveries.out->text;
	const int length = text->len;
	const bool is_own_transaction = !IsTransactionBlock();
	bool has_more = false;
	ErrorData *error = try_in_subtransaction([&] {
		has_more = take_share(take, member, share);
		/* users' triggers on our tables are deferred */
		if (is_own_transaction)
			AfterTriggerSetState(makeNode(ConstraintsSetStmt));
	});

	if (error == nullptr)
		return has_more;
	if (ERRCODE_TO_CATEGORY(error->sqlerrcode) == ERRCODE_OPERATOR_INTERVENTION)
		ReThrowError(error);
	*take = before;
	limit->slots = free_slots;
	text->data[text->len = length] = '\0';
	member_set_idle(take->set, member, monotonic_now() + USECS_PER_SEC);
	take->failures.append(
		{member, error->sqlerrcode, MemoryContextStrdup(GetMemoryChunkContext(text->data), error->message)});
	return false;
}

bool
may_have_work(WorkerTake *take, SetMember *member)
{
	/* shared memory learns only at the commit that a partition, or a place under a limit, is free */
	const auto has_ended = [&] { return std::ranges::binary_search(take->reported.queues, member->queue_id); };

	if (has_ended() && member->problem == MemberProblem::none && member->known != Known::nothing)
		return member->work_log != 0 || member->group_id != 0;
	/* a take is no dearer than a look */
	if (member->work_log != 0 && member->problem == MemberProblem::none && member->known != Known::nothing)
		return !member_is_idle(take->set, member);
	MemoryContextReset(CurrentMemoryContext);
	return (member_is_ready(take->set, member) || (has_ended() && (member->group_id != 0 || member->work_log != 0))) &&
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
	for (const bool takes_ahead : {false, true})
	{
		if (takes_ahead && (take->ahead == 0 || take->alone || take->must_commit || take->failures.count > 0))
			break;
		take->takes_ahead = takes_ahead;
		take->most = takes_ahead ? take->ahead : take->slots;
		take->count = take->contenders.count = 0;
		if (take->reported.queues.count == 0)
			std::ranges::for_each(take->set->pending, consider);
		else
			for (SetMember &member : take->set->members)
				consider(&member);
		laps_run(take);
		take->is_full = take->count > 0 && take->count == take->most && (takes_ahead || take->ahead == 0);
	}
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

/* Write this transaction's pushes to the member's log, and subscribe its group if that is missing. */
void
prepare_log_for_test(const SetMember *member)
{
	QueueRow queue;
	GroupRow group;

	flush_pushes_for_test(member->tenant, member->queue);
	if (!queue_find(member->tenant, member->queue, &queue) || queue.kind != QueueKind::log ||
		group_find(queue.queue_id, member->group, &group))
		return;
	lock_log_for_test(member->tenant, member->queue);
	(void) sql_call("SELECT queen.subscribe($1, $2)",
					{{TEXTOID, name_datum(member->queue)}, {TEXTOID, name_datum(member->group)}});
}

} // namespace

void
worker_take(WorkerTake *take)
{
	const WaitCalls calls = {look_for_deliveries, take};

	take->take = take_from;
	take->contenders.reserve(1);
	if (take->is_careful)
		take->failures.reserve(1);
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
	if (commits_first(take) && take->deliveries.count > 0 && pg_get_client_encoding() == GetDatabaseEncoding())
		failed_delivery_excuse();
	/* members that were idle may have been looked at */
	if (take->reported.queues.count > 0)
		take->set->until = 0;
	take->reported = {};
}

void
worker_take_for_test(WorkerTake *take)
{
	LocalArray<TestedQueue> queues = {};

	/* nothing is taken from the others, and the role must learn nothing about them */
	for (const SetMember &member : take->set->members)
		if (member.problem != MemberProblem::denied)
			queues.append({member.tenant, member.queue});
	if (!test_is_allowed(queues))
		return worker_take(take);
	for (SetMember &member : take->set->members)
	{
		if (member.wanted != WantedKind::work && member.problem != MemberProblem::denied)
			prepare_log_for_test(&member);
		member.known = Known::nothing;
	}
	take->set->until = 0;
	/* the queues' turns are in shared memory */
	take->in_order = true;
	with_test_mode(true, [&] { worker_take(take); });
}

} // namespace queen
