/*
 * demand.cpp: applying the limits to what is ready. See demand.h.
 *
 * Tables are read only for a limited queue that has ready messages, and then a bounded number of rows.
 *
 * Raises. Locks: AccessShareLock on tables; a ledger's, briefly. Runs in the keeper and in backends, also on a standby.
 */
#include "monitor/demand.h"

#include "limits/holds.h"
#include "log/pop/leases.h"
#include "server/memory/row_context.h"
#include "server/processes/agenda.h"
#include "server/tables/damage.h"
#include "workqueue/rows/keys.h"
#include "workqueue/rows/leases.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

namespace
{

/* Where keys have limits, jobs are counted one by one up to this many, and so many keys of each priority are examined. */
constexpr int64 max_counted_jobs = 10000;
constexpr int max_examined_keys = 1000;

struct KeyRoom
{
	int64 key;
	int64 left;
};

/* Counts the ready jobs of one queue that the limits of their keys allow. */
struct KeyCensus
{
	Admission *admission;
	TimestampTz now;
	int64 wanted;
	int64 allowed;
	MessageTable messages;
	LocalHash<KeyRoom> rooms;
};

/* Returns false if the key has no room for another job. */
bool
count_job(KeyCensus *census, int64 key)
{
	if (key != ledger::no_key)
	{
		KeyRoom *room = census->rooms.find(key);

		if (room == nullptr)
		{
			Admission *admission = census->admission;
			const ledger::Limit limit =
				ledger::with_override(admission->limits.per_key, admission_override(admission, key));

			room = census->rooms.enter(key);
			room->left = limit_room(admission, key, limit);
		}
		if (room->left == 0)
			return false;
		room->left--;
	}
	census->allowed++;
	return true;
}

/* Retries are not indexed by key. Dequeues move refused ones to the keys' index, so the first ones suffice. */
void
count_retries(KeyCensus *census, int16 priority)
{
	const MarkKey mark = {census->messages.install_id, census->admission->log_id, priority, MarkedIndex::in_flight};
	IndexScan scan;

	message_scan_open(&scan, &census->messages, mark.index, nullptr);
	message_scan_start_until(&scan, mark.index, mark.log_id, priority, scan_mark(&mark), census->now);
	for (int i = 0; i < max_examined_keys && census->allowed < census->wanted && index_scan_next(&scan); i++)
		(void) count_job(census, slot_attisnull(scan.slot, message_col_key_hash + 1)
									 ? ledger::no_key
									 : slot_int8(scan.slot, message_col_key_hash));
	index_scan_close(&scan);
}

void
count_keyless(KeyCensus *census, int16 priority)
{
	const MarkKey mark = {census->messages.install_id, census->admission->log_id, priority, MarkedIndex::ready};
	IndexScan scan;

	message_scan_open(&scan, &census->messages, mark.index, nullptr);
	message_scan_start_until(&scan, mark.index, mark.log_id, priority, scan_mark(&mark), keyed_orders - 1);
	while (census->allowed < census->wanted && index_scan_next(&scan))
		census->allowed++;
	index_scan_close(&scan);
}

void
count_keyed(KeyCensus *census, int16 priority)
{
	const int64 before = census->allowed;
	int64 key = ledger::no_key;
	int examined = 0;
	IndexScan scan;

	message_scan_open(&scan, &census->messages, MarkedIndex::keyed, nullptr);
	index_scan_start(&scan, {census->admission->log_id, priority});
	while (census->allowed < census->wanted && index_scan_next(&scan))
	{
		const int64 next = slot_int8(scan.slot, message_col_key_hash);

		if (next != key && examined++ == max_examined_keys)
		{
			/* hashes are evenly spread, so the keys so far are a fair sample of all */
			const double estimate = (double) (census->allowed - before) * (double) last_key_hash / (double) next;

			census->allowed = before + (int64) Min(estimate, (double) census->wanted);
			break;
		}
		key = next;
		if (!count_job(census, key))
			index_scan_start(&scan, {census->admission->log_id, priority, {key_above, key}});
	}
	index_scan_close(&scan);
}

int64
allowed_by_keys(Admission *admission, const QueueState *queue, TimestampTz now)
{
	KeyCensus census = {admission, now, Min(queue->demand.startable, max_counted_jobs)};

	census.rooms.create("queen room of keys");
	message_table_open(&census.messages, AccessShareLock);
	for (int16 priority = priority_high; priority >= priority_low; priority--)
		if (const Gauges &gauges = queue->gauges[priority - priority_low]; gauges.ready > 0)
		{
			if (gauges.lapsed > 0)
				count_retries(&census, priority);
			count_keyless(&census, priority);
			count_keyed(&census, priority);
		}
	message_table_close(&census.messages);
	return Min(census.allowed, census.wanted);
}

void
apply_limits(const QueueState *queue, int64 group_id, Demand *demand, TimestampTz now)
{
	const int64 ready = demand->startable;
	QueueRow row;
	Admission admission;

	if (!queue_find_by_id(queue->queue_id, &row) || row.log_id != queue->log_id)
		return;
	admission_open_to_look(&admission, &row, group_id, group_id != 0 ? read_group_leases : read_work_leases);

	const ledger::Limits &limits = admission.limits;
	ledger::Limit rate = limits.total;

	/* the leases are taken from the collection, or one that has ended since would count twice */
	rate.in_flight = 0;
	demand->startable = Min(demand->startable, limit_room(&admission, ledger::no_key, rate));
	if (limits.total.in_flight > 0)
		demand->startable = Min(demand->startable, Max(limits.total.in_flight - demand->running, 0));
	if (group_id == 0 && demand->startable > 0 &&
		(limits.per_key.in_flight > 0 || limits.per_key.rate > 0 || limits.overrides.any))
		demand->startable = allowed_by_keys(&admission, queue, now);
	/* time alone ends a rate's refusal, and without workers nothing else would wake the database */
	if (demand->startable == 0 && ready > 0 && limits.count_rates())
		agenda_foresee(Chore::statistics);
}

} // namespace

void
demand_collect(Collection *collection)
{
	MemoryContext per_scope = AllocSetContextCreate(CurrentMemoryContext, "queen demand", ALLOCSET_DEFAULT_SIZES);
	const auto limit = [&](const QueueState *queue, int64 group_id, Demand *demand) {
		if (queue->limited && demand->startable > 0)
			(void) unless_damaged(
				[&] { with_row_context(per_scope, [&] { apply_limits(queue, group_id, demand, collection->now); }); });
	};

	for (QueueState &queue : collection->queues)
		if (queue.kind == QueueKind::work)
		{
			queue.demand = {queue.total.running(), queue.total.ready};
			limit(&queue, 0, &queue.demand);
		}
	for (GroupState &group : collection->groups)
		limit(&collection->queues.items[group.queue], group.group_id, &group.demand);
	MemoryContextDelete(per_scope);
}

} // namespace queen
