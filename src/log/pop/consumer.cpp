/*
 * consumer.cpp: finding a consumer's queue and group, and testing for work. See look.h.
 */
#include "log/pop/consumer.h"

#include "log/catalog/group_creator.h"
#include "queue/quotas.h"
#include "log/pop/candidates.h"
#include "log/pop/dispatch.h"
#include "log/pop/ring_walk.h"
#include "server/relations.h"
#include "server/settings.h"
#include "log/pop/leases.h"

namespace queen
{

namespace hot = core::hotlist;

static ConsumerFind
find_group(const Consumer *consumer, const QueueRow *queue, GroupRow *group)
{
	const pg_uuid_t *tenant = setting_tenant();
	GroupFind found = group_look(queue->queue_id, consumer->group, group);

	if (found == GroupFind::running && consumer->takes)
	{
		group_await_creation(queue, consumer->group);
		found = group_look(queue->queue_id, consumer->group, group);
	}
	/* also when it has been created and deleted meanwhile */
	if (found == GroupFind::absent && consumer->takes)
	{
		check_group_limit(queue->queue_id);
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
	QueueTable queues;
	QueueRow now;

	queue_table_open(&queues, AccessShareLock);
	/*
	 * A drop or purge between the two lookups would pair the old log with a new group, which would redeliver all of it.
	 */
	while (!same)
	{
		CHECK_FOR_INTERRUPTS();
		/* an unknown queue is no error: its first push may be under way */
		result = ConsumerFind::no_queue;
		if (!queue_find(&queues, setting_tenant(), consumer->queue, queue))
			break;
		if (!consumer->takes && queue->kind == QueueKind::work)
		{
			*group = {};
			result = ConsumerFind::work_queue;
			break;
		}
		queue_check_kind(queue, QueueKind::log, hint_for_pop);
		result = find_group(consumer, queue, group);
		if (result == ConsumerFind::running)
			break;
		if (!queue_find_by_id(&queues, queue->queue_id, &now))
		{
			result = ConsumerFind::no_queue;
			break;
		}
		same = now.log_id == queue->log_id;
	}
	queue_table_close(&queues);
	return result;
}

void
consumer_find(const Consumer *consumer, ConsumerPlace *place)
{
	place->find = find_names(consumer, &place->queue, &place->group);
	place->admission = {};
	if (place->find == ConsumerFind::there)
		group_admission_open(&place->admission, &place->queue, place->group.group_id);
	place->at_limit = admission_check(&place->admission) != Refusal::none;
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
		return gate_key(News::partition, own_tables(), queue->queue_id, row.partition_id);
	return gate_key(News::new_partition, own_tables(), queue->log_id);
}

void
find_place(const Consumer *consumer, ConsumerPlace *place)
{
	const Oid tables = own_tables();
	Fallback why;

	place->has_ring = false;
	place->wait_for = {};
	consumer_find(consumer, place);
	if (place->find == ConsumerFind::no_queue)
	{
		place->wait_for.event = gate_key_of_name(tables, setting_tenant(), consumer->queue.data, consumer->queue.size);
		return;
	}
	place->wait_for.event = gate_key(News::queue_event, tables, place->queue.queue_id);
	if (place->at_limit)
		place->wait_for.work = admission_gate(place->admission.scope);
	if (!consumer_may_take(place))
		return;
	if (consumer->partition != nullptr)
		place->wait_for.work = partition_news(&place->queue, *consumer->partition);
	else if (place->find == ConsumerFind::there && group_ring(&place->queue, &place->group, &place->ring, &why))
	{
		place->has_ring = true;
		place->wait_for.ring = place->ring.ring;
	}
	else
		place->wait_for.work = gate_key(News::queue, tables, place->queue.queue_id);
}

/* Test the named partition, or all partitions until one has work. */
WaitLook
look_by_tables(const Consumer *consumer, const ConsumerPlace *place)
{
	const ClaimRequest request = {&place->queue, &place->group, place->queue.options.lease_time, false};
	WaitLook found = {false, hot::never, {}};
	ClaimTables tables;

	claim_tables_open(&tables);
	each_candidate(place->queue.log_id, consumer->partition, 0, [&](Candidate *candidate) {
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
consumer_enter(const Consumer *consumer, ConsumerPlace *place)
{
	do
	{
		CHECK_FOR_INTERRUPTS();
		find_place(consumer, place);
	} while (gates_enter(&place->wait_for));
}

WaitLook
consumer_look(const Consumer *consumer, const ConsumerPlace *place)
{
	WaitLook found = {false, hot::never, {}};

	if (!place->has_ring)
		return look_by_tables(consumer, place);
	for (int walks = 0;; walks++)
	{
		const RingNews news = ring_news(place->ring.ring);

		if (news != RingNews::look)
			return {news == RingNews::ready, hot::never, place->ring.ring};
		/* another session's walk wakes us when it ends; if our own was not enough, use the tables */
		if (walks > 0 || hot::owes(hotlist(), place->ring.ring, hotlist_now(), 0) == hot::Owes::full)
			break;
		if (!ring_walk(&place->queue, &place->group, &place->ring))
			return {false, hot::never, place->ring.ring};
	}
	found = look_by_tables(consumer, place);
	found.ring = place->ring.ring;
	return found;
}

} // namespace queen
