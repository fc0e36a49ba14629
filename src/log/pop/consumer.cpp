/*
 * consumer.cpp: finding a consumer's queue and group, and testing for work. See consumer.h.
 */
#include "log/pop/consumer.h"

#include "hotlist/ring_news.h"
#include "log/catalog/group_activity.h"
#include "log/catalog/group_creator.h"
#include "log/pop/candidates.h"
#include "log/pop/dispatch.h"
#include "log/pop/leases.h"
#include "log/pop/ring_walk.h"
#include "queue/consumers.h"
#include "queue/node.h"
#include "server/clock.h"
#include "server/settings.h"
#include "server/tables/relations.h"

namespace queen
{

namespace hot = core::hotlist;

static ConsumerFind
find_group(const Consumer *consumer, const QueueRow *queue, GroupRow *group)
{
	const pg_uuid_t *tenant = &queue->tenant;
	GroupFind found = group_look(queue->queue_id, consumer->group, group);

	if (found == GroupFind::running && consumer->takes)
	{
		group_await_creation(queue, consumer->group);
		found = group_look(queue->queue_id, consumer->group, group);
	}
	/* also when it has been created and deleted meanwhile */
	if (found == GroupFind::absent && consumer->takes)
	{
		node_check_may_create(consumer->queue, &consumer->group);
		group_check_is_first(queue, consumer->group);
		group_check_quota(queue->queue_id);
		if (!queue->own)
			group_create_in_worker(queue, consumer->group);
		found = group_find_or_subscribe(tenant, queue->queue_id, consumer->group, group);
	}
	if (found != GroupFind::absent)
		return found == GroupFind::found ? ConsumerFind::there : ConsumerFind::running;
	*group = {};
	group->queue_id = queue->queue_id;
	group->tenant = *tenant;
	group->name = name_to_cstring(consumer->group);
	return ConsumerFind::no_group;
}

static ConsumerFind
find_names(const Consumer *consumer, QueueRow *queue, GroupRow *group)
{
	ConsumerFind result = ConsumerFind::no_queue;
	bool same = false;
	QueueRow now;

	/*
	 * A drop or purge between the two lookups would pair the old log with a new group, which would redeliver all of it.
	 */
	while (!same)
	{
		CHECK_FOR_INTERRUPTS();
		/* an unknown queue is no error: its first push may be under way */
		result = ConsumerFind::no_queue;
		if (!queue_find(consumer->tenant != nullptr ? consumer->tenant : setting_tenant(), consumer->queue, queue))
			break;
		if (!consumer->takes && queue->kind == QueueKind::work)
		{
			*group = {};
			result = ConsumerFind::work_queue;
			break;
		}
		queue_check_kind(queue, QueueKind::log, consumer->kind_hint);
		result = find_group(consumer, queue, group);
		if (result == ConsumerFind::running)
			break;
		if (!queue_find_by_id(queue->queue_id, &now))
		{
			result = ConsumerFind::no_queue;
			break;
		}
		same = now.log_id == queue->log_id;
	}
	return result;
}

void
consumer_find(const Consumer *consumer, ConsumerState *state)
{
	state->find = find_names(consumer, &state->queue, &state->group);
	Assert(!consumer->takes || (state->find != ConsumerFind::no_group && state->find != ConsumerFind::work_queue));
	if (state->find == ConsumerFind::no_queue)
		consumer_note_missing(consumer->queue);
	else
		consumer_note(state->queue.queue_id, state->find == ConsumerFind::there ? state->group.group_id : 0);
	state->admission = {};
	if (state->find == ConsumerFind::there)
	{
		queue_options_add_defaults(&state->queue, state->group.library_defaults);
		group_admission_open(&state->admission, &state->queue, state->group.group_id);
	}
	state->at_limit = admission_check(&state->admission) != Refusal::none;
}

namespace
{

/* The gate for news of the named partition, or of its creation. */
uint64
partition_news(const QueueRow *queue, Name name)
{
	PartitionTable partitions;
	PartitionRow row;
	bool found;

	partition_table_open(&partitions, AccessShareLock);
	found = partition_find(&partitions, queue->log_id, name, &row);
	partition_table_close(&partitions);
	if (found)
		return gate_key(News::partition, own_install_id(), queue->queue_id, row.partition_id);
	return gate_key(News::new_partition, own_install_id(), queue->log_id);
}

void
find_place(const Consumer *consumer, ConsumerState *state)
{
	const Oid install_id = own_install_id();
	Fallback why;

	state->has_ring = false;
	state->wait_for = {};
	consumer_find(consumer, state);
	if (state->find == ConsumerFind::no_queue)
	{
		state->wait_for.event =
			gate_key_of_name(install_id, setting_tenant(), consumer->queue.data, consumer->queue.size);
		return;
	}
	state->wait_for.event = gate_key(News::queue_event, install_id, state->queue.queue_id);
	if (state->at_limit)
		state->wait_for.work = admission_gate(state->admission.scope);
	if (!consumer_may_take(state))
		return;
	if (consumer->partition != nullptr)
		state->wait_for.work = partition_news(&state->queue, *consumer->partition);
	else if (state->find == ConsumerFind::there && group_ring(&state->queue, &state->group, &state->ring, &why))
	{
		state->has_ring = true;
		state->wait_for.ring = state->ring.ring;
	}
	else
		state->wait_for.work = gate_key(News::queue, install_id, state->queue.queue_id);
}

/* Test the named partition, or all partitions until one has work. */
WaitLook
look_by_tables(const Consumer *consumer, const ConsumerState *state)
{
	const ClaimRequest request = {&state->queue, &state->group, state->queue.options.lease_time, false};
	WaitLook found = {false, hot::never, {}};
	ClaimTables tables;

	claim_tables_open(&tables);
	each_candidate(state->queue.log_id, consumer->partition, 0, [&](Candidate *candidate) {
		CHECK_FOR_INTERRUPTS();
		claim_look(&tables, &request, candidate);
		found.ready = candidate->verdict == Verdict::took;
		found.until = Min(found.until, candidate_until(candidate));
		return !found.ready;
	});
	claim_tables_close(&tables);
	return found;
}

} // namespace

void
consumer_enter(const Consumer *consumer, ConsumerState *state)
{
	do
	{
		CHECK_FOR_INTERRUPTS();
		find_place(consumer, state);
	} while (gates_enter(&state->wait_for));
}

hot::Micros
consumer_will_sleep(const ConsumerState *state, hot::Micros deadline)
{
	const int64 expiry = state->queue.options.group_expiry;
	const int64 interval = expiry == option_off ? touch_interval : Min(Max(expiry, USECS_PER_SEC), touch_interval);
	const hot::Micros now = monotonic_now();

	if (state->find != ConsumerFind::there)
		return hot::never;
	/* writing the row would keep it locked while a pop sleeps, so that is the last resort */
	if (!group_activity_note(&state->group, GetCurrentTimestamp() + Max(Min(interval, deadline - now), 0)))
		group_touch(&state->group);
	return Min(now + interval, state->at_limit ? monotonic_time(admission_retry_at(&state->admission)) : hot::never);
}

WaitLook
consumer_look(const Consumer *consumer, const ConsumerState *state)
{
	WaitLook found = {false, hot::never, {}};

	Assert(consumer_may_take(state) && state->queue.kind == QueueKind::log);
	if (!state->has_ring)
		return look_by_tables(consumer, state);
	for (int walks = 0;; walks++)
	{
		const RingNews news = ring_news(state->ring.ring);

		if (news != RingNews::look)
			return {news == RingNews::ready, hot::never, state->ring.ring};
		/* another session's walk wakes us when it ends; if our own was not enough, use the tables */
		if (walks > 0 || hot::owes(hotlist(), state->ring.ring, monotonic_now(), 0) == hot::Owes::full)
			break;
		if (!ring_walk(&state->queue, &state->group, &state->ring))
			return {false, hot::never, state->ring.ring};
	}
	found = look_by_tables(consumer, state);
	found.ring = state->ring.ring;
	return found;
}

} // namespace queen
