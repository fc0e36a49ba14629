/*
 * demand.cpp: applying the limits to what is ready. See collector_parts.h.
 *
 * Tables are read only for a limited queue that has ready messages, and then a bounded number of index entries.
 *
 * Raises. Locks: AccessShareLock on tables; a ledger's, briefly. Runs in the keeper and in backends, also on a standby.
 */
#include "monitor/collector_parts.h"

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

/* Where keys have limits, jobs are counted one by one, up to this many. */
constexpr int64 max_counted_jobs = 10000;

/* Work is measured in index entries. The queues whose keys have limits share what a collection may spend. */
constexpr int64 work_of_collection = 100000;
constexpr int64 max_work_of_scan = 25000;
constexpr int64 min_work_of_scan = 100;
constexpr int64 work_of_key = 15;

struct KeyRoom
{
	int64 key;
	int64 left;
};

/* Counts the ready jobs of one queue that the limits of their keys allow. */
struct KeyCensus
{
	Admission *admission;
	int64 wanted;
	int64 work_of_scan;
	int64 work_left;
	int64 allowed;
	bool is_sample;
	MessageTable messages;
	IndexScan scan;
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

			census->work_left -= work_of_key;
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

void
begin_scan(KeyCensus *census, MarkedIndex index)
{
	message_scan_open(&census->scan, &census->messages, index, nullptr);
	census->work_left = census->work_of_scan;
}

bool
next_job(KeyCensus *census, ScanDirection direction = ForwardScanDirection)
{
	return census->allowed < census->wanted && index_scan_next_within(&census->scan, direction, &census->work_left);
}

void
end_scan(KeyCensus *census)
{
	census->is_sample |= census->work_left < 0;
	index_scan_close(&census->scan);
}

int64
key_of_job(const KeyCensus *census)
{
	TupleTableSlot *slot = census->scan.slot;

	return slot_attisnull(slot, message_col_key_hash + 1) ? ledger::no_key : slot_int8(slot, message_col_key_hash);
}

/* The retries that are due, or the new jobs without a key. */
void
count_from_mark(KeyCensus *census, int16 priority, MarkedIndex index, int64 until)
{
	const MarkKey mark = {census->messages.install_id, census->admission->log_id, priority, index};

	begin_scan(census, index);
	message_scan_start_until(&census->scan, index, mark.log_id, priority, scan_mark(&mark), until);
	while (next_job(census))
		(void) count_job(census, key_of_job(census));
	end_scan(census);
}

/* Scans backward, because a held snapshot keeps the entries of a key's finished jobs in front of the others. */
void
count_keyed(KeyCensus *census, int16 priority)
{
	const int64 before = census->allowed;
	int64 key = ledger::no_key;

	begin_scan(census, MarkedIndex::keyed);
	index_scan_start(&census->scan, {census->admission->log_id, priority});
	while (next_job(census, BackwardScanDirection))
	{
		key = key_of_job(census);
		if (!count_job(census, key))
			index_scan_start(&census->scan, {census->admission->log_id, priority, {key_below, key}});
	}
	if (census->work_left < 0)
	{
		/* hashes are evenly spread, so the keys so far are a fair sample of all */
		const double share = (double) (last_key_hash - key + 1) / (double) last_key_hash;

		census->allowed = before + (int64) Min((double) (census->allowed - before) / share, (double) census->wanted);
	}
	end_scan(census);
}

int64
allowed_by_keys(Admission *admission, const QueueState *queue, TimestampTz now, int64 work)
{
	KeyCensus census = {admission, Min(queue->demand.startable, max_counted_jobs), work};

	census.rooms.create("queen room of keys");
	message_table_open(&census.messages, AccessShareLock);
	for (int16 priority = priority_high; priority >= priority_low; priority--)
		if (const Gauges &gauges = queue->gauges[priority - priority_low]; gauges.ready > 0)
		{
			if (gauges.lapsed > 0)
				count_from_mark(&census, priority, MarkedIndex::in_flight, now);
			count_from_mark(&census, priority, MarkedIndex::ready, keyed_orders - 1);
			count_keyed(&census, priority);
		}
	message_table_close(&census.messages);
	/* a sample may miss the only jobs that can run, and 0 would strand them */
	return std::clamp(census.allowed, (int64) census.is_sample, census.wanted);
}

/* Too many dead entries count as a job, since 0 would strand one behind them. */
bool
has_side_line(int64 log_id, int16 priority, int64 work)
{
	const MarkKey mark = {own_install_id(), log_id, priority, MarkedIndex::side_line};
	MessageTable messages;
	IndexScan scan;

	message_table_open(&messages, AccessShareLock);
	message_scan_open(&scan, &messages, MarkedIndex::ready, nullptr);
	message_scan_start(&scan, MarkedIndex::ready, log_id, priority, Max(scan_mark(&mark), side_line_orders));

	const bool found = index_scan_next_within(&scan, ForwardScanDirection, &work);

	index_scan_close(&scan);
	message_table_close(&messages);
	return found || work < 0;
}

/* At most so many ready jobs have been delivered before. A side line counts as one. */
int64
jobs_past_rates(const QueueState *queue, int64 work)
{
	int64 jobs = 0;

	for (int16 priority = priority_high; priority >= priority_low; priority--)
		if (const Gauges &gauges = queue->gauges[priority - priority_low]; gauges.ready > 0)
			jobs += gauges.lapsed > 0 ? gauges.lapsed : (int64) has_side_line(queue->log_id, priority, work);
	return jobs;
}

void
apply_limits(const QueueState *queue, int64 group_id, Demand *demand, TimestampTz now, int64 work)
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

	const int64 places = limits.total.in_flight > 0 ? Max(limits.total.in_flight - demand->running, 0) : ready;

	demand->startable = Min(demand->startable, places);
	if (group_id == 0 && demand->startable > 0 &&
		(limits.per_key.in_flight > 0 || limits.per_key.rate > 0 || limits.overrides.any))
		demand->startable = allowed_by_keys(&admission, queue, now, work);
	if (group_id == 0 && row.options.rate_counts == RateCounts::jobs && limits.count_rates())
		demand->startable = Max(demand->startable, Min(jobs_past_rates(queue, work), places));
	/* time alone ends a rate's refusal, and without workers nothing else would wake the database */
	if (demand->startable == 0 && ready > 0 && limits.count_rates())
		agenda_foresee(Chore::statistics);
}

} // namespace

void
demand_collect(Collection *collection)
{
	MemoryContext per_scope = AllocSetContextCreate(CurrentMemoryContext, "queen demand", ALLOCSET_DEFAULT_SIZES);
	const int64 limited = std::ranges::count_if(collection->queues, [](const QueueState &queue) {
		return queue.kind == QueueKind::work && queue.limited && queue.total.ready > 0;
	});
	const int64 work = std::clamp(work_of_collection / Max(limited, 1), min_work_of_scan, max_work_of_scan);
	const auto limit = [&](const QueueState *queue, int64 group_id, Demand *demand) {
		if (queue->limited && demand->startable > 0)
			(void) unless_damaged([&] {
				with_row_context(per_scope, [&] { apply_limits(queue, group_id, demand, collection->now, work); });
			});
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
