/*
 * limit_view.cpp: the ledger with the names of queues, groups and keys, for the view, for one queue, and for collections.
 *
 * Raises. Locks: AccessShareLock on tables; the ledger's, briefly. Runs in backends and the keeper; a standby's ledger is
 * empty.
 */
#include "monitor/collector_parts.h"

#include "limits/holds.h"
#include "limits/overrides.h"
#include "log/catalog/groups.h"
#include "log/pop/leases.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/sizes.h"
#include "server/tables/rewrites.h"
#include "workqueue/rows/keys.h"
#include "workqueue/rows/leases.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

namespace
{

/* A key's name, and when its oldest waiting message was enqueued. */
struct Waiting
{
	int64 key;
	Name name = {};
	TimestampTz since = DT_NOEND;
};

struct LimitReport
{
	FunctionCallInfo fcinfo; /* null in a collection, which wants only `found` */
	int64 rows_left = PG_INT64_MAX;
	int64 max_keys = PG_INT64_MAX; /* of each scope */
	Refusal found;
	MessageTable messages;
	LocalHash<Waiting> retries; /* of the current queue; read when first needed */
	MemoryContext context;
	MemoryContext per_key;
};

void
add_message(Waiting *waiting, TupleTableSlot *slot)
{
	if (waiting->name.data == nullptr && !slot_attisnull(slot, message_col_headers + 1))
		waiting->name = key_of(DatumGetJsonbPCopy(slot_datum(slot, message_col_headers)));
	waiting->since = Min(waiting->since, slot_int8(slot, message_col_enqueued_at));
}

/* Retries are not indexed by key. The first ones suffice, since dequeues move further refused ones to the keys' index. */
void
read_retries(LimitReport *report, const QueueRow *queue)
{
	constexpr int most = 1000;
	const TimestampTz now = GetCurrentTimestamp();
	MemoryContext caller = MemoryContextSwitchTo(report->context);
	IndexScan scan;

	report->retries.create("queen waiting retries");
	message_scan_open(&scan, &report->messages, MarkedIndex::in_flight, nullptr);
	for (int16 priority = priority_low; priority <= priority_high; priority++)
	{
		const MarkKey key = {report->messages.install_id, queue->log_id, priority, MarkedIndex::in_flight};

		message_scan_start_until(&scan, key.index, key.log_id, priority, scan_mark(&key), now);
		for (int i = 0; i < most && index_scan_next(&scan); i++)
			if (!slot_attisnull(scan.slot, message_col_key_hash + 1))
				add_message(report->retries.enter(slot_int8(scan.slot, message_col_key_hash)), scan.slot);
	}
	index_scan_close(&scan);
	MemoryContextSwitchTo(caller);
}

/* The name's data is null if no message of the key waits. */
Waiting
find_waiting(LimitReport *report, const QueueRow *queue, int64 key)
{
	IndexScan scan;

	if (report->retries.table == nullptr)
		read_retries(report, queue);

	const Waiting *retry = report->retries.find(key);
	Waiting waiting = retry != nullptr ? *retry : Waiting{key};

	message_scan_open(&scan, &report->messages, MarkedIndex::keyed, nullptr);
	for (int16 priority = priority_low; priority <= priority_high; priority++)
		if (index_scan_first(&scan, {queue->log_id, priority, key}))
			add_message(&waiting, scan.slot);
	index_scan_close(&scan);
	return waiting;
}

/* The next key that has a waiting message, for a scope whose keys are not all in the ledger. */
int64
next_waiting_key(LimitReport *report, const QueueRow *queue, int64 after)
{
	int64 next = ledger::no_key;
	const auto consider = [&](int64 key) {
		if (key > after && (next == ledger::no_key || key < next))
			next = key;
	};
	IndexScan scan;

	if (report->retries.table == nullptr)
		read_retries(report, queue);
	report->retries.each([&](const Waiting *retry) { consider(retry->key); });
	message_scan_open(&scan, &report->messages, MarkedIndex::keyed, nullptr);
	for (int16 priority = priority_low; priority <= priority_high; priority++)
		if (index_scan_first(&scan, {queue->log_id, priority, {key_above, after}}))
			consider(slot_int8(scan.slot, message_col_key_hash));
	index_scan_close(&scan);
	return next;
}

/* The next key that may be at a limit, or no_key. */
int64
next_key(LimitReport *report, const QueueRow *queue, const Admission *admission, int64 after, int *looked_up)
{
	/* a small server looks up the keys that a large one has in memory */
	const int max_looked_up = size_for_server(60000, 10000);
	const ledger::Limits &limits = admission->limits;
	ledger::Int next = ledger::no_key;
	bool complete = true;

	if (limits.per_key.in_flight > 0 || limits.per_key.rate > 0 || limits.overrides.in_flight || limits.overrides.rate)
		find_scope(admission->scope, [&](ledger::Ledger &data, ledger::Scope &scope) {
			next = after;
			complete = ledger::next_used_key(data, scope, &next, ledger_now());
		});
	if (complete)
		return next;
	if (++*looked_up <= max_looked_up)
		return next_waiting_key(report, queue, after);
	ereport(NOTICE, (errmsg("only %d keys of queue \"%s\" were examined", max_looked_up, queue->name),
					 errhint("Increase queen.limits_size, so that all keys fit into memory.")));
	return ledger::no_key;
}

void
report_scope(LimitReport *report, const QueueRow *queue, const GroupRow *group)
{
	Admission admission;
	int64 key = ledger::no_key;
	bool has_permits = false;
	int looked_up = 0;
	int64 examined = 0;
	int64 used = -1; /* the next key that may be at a limit */
	int64 held = -1; /* the next that is held, which leaves no trace in the ledger */

	admission_open_to_look(&admission, queue, group != nullptr ? group->group_id : 0,
						   group != nullptr ? read_group_leases : read_work_leases);
	if (!admission.limited || report->rows_left == 0)
		return;
	find_scope(admission.scope, [&](ledger::Ledger &, ledger::Scope &scope) {
		has_permits = admission.limits.count_permits() && scope.limits.count_permits();
	});
	do
	{
		with_row_context(report->per_key, [&] {
			ledger::Standing standing = {};
			const ledger::Limit limit =
				ledger::with_override(admission.limits.of(key), admission_override(&admission, key));
			const bool known = admission_standing(&admission, key, limit, &standing);
			Waiting waiting = {key};

			CHECK_FOR_INTERRUPTS();
			if (limit.held)
				standing.verdict.why = Refusal::key_held;
			if (key != ledger::no_key && standing.verdict.why != Refusal::none)
				waiting = find_waiting(report, queue, key);
			if (report->fcinfo == nullptr)
			{
				if (key == ledger::no_key || waiting.name.data != nullptr)
					report->found = standing.verdict.why;
			}
			else if (key == ledger::no_key || waiting.name.data != nullptr)
			{
				report->rows_left--;
				put_row(report->fcinfo, {&queue->tenant, queue->name, group != nullptr ? group->name : nullptr,
										 waiting.name.data != nullptr ? Cell(waiting.name) : Cell(nullptr),
										 limit_name(standing.verdict.why), null_if(!has_permits, standing.in_flight),
										 null_if(!known || limit.rate == 0, standing.delivered),
										 null_if(waiting.since == DT_NOEND, waiting.since)});
			}
			if (used != ledger::no_key && used <= key)
				used = next_key(report, queue, &admission, key, &looked_up);
			if (held != ledger::no_key && held <= key)
				held = admission.limits.overrides.any ? next_held_key(queue->queue_id, key) : ledger::no_key;
			key = used == ledger::no_key || held == ledger::no_key ? Max(used, held) : Min(used, held);
		});
	} while (key != ledger::no_key && report->found == Refusal::none && report->rows_left > 0 &&
			 examined++ < report->max_keys);
	report->retries.destroy();
}

void
report_open(LimitReport *report)
{
	report->context = CurrentMemoryContext;
	report->per_key = AllocSetContextCreate(CurrentMemoryContext, "queen limits of a key", ALLOCSET_DEFAULT_SIZES);
	message_table_open(&report->messages, AccessShareLock);
}

void
report_close(LimitReport *report)
{
	message_table_close(&report->messages);
	MemoryContextDelete(report->per_key);
}

} // namespace

void
limit_states_collect(Collection *collection)
{
	LimitReport report = {nullptr, PG_INT64_MAX, 1000};
	const auto look = [&](const QueueState &state, int64 group_id, const Gauges &gauges, Trend *trend) {
		QueueRow queue;
		GroupRow group;

		if (!state.limited || gauges.oldest_ready > collection->now - late_after ||
			!queue_find_by_id(state.queue_id, &queue) || (group_id != 0 && !group_find_by_id(group_id, &group)))
			return;
		report.found = Refusal::none;
		report_scope(&report, &queue, group_id != 0 ? &group : nullptr);
		trend->at_limit = report.found;
	};

	report_open(&report);
	for (QueueState &queue : collection->queues)
		if (queue.kind == QueueKind::work)
			look(queue, 0, queue.total, &queue.trend);
	for (GroupState &group : collection->groups)
		look(collection->queues.items[group.queue], group.group_id, group.gauges, &group.trend);
	report_close(&report);
}

/* queen_internal.stat_limit_overflows() returns integer. Unlike queen.status(), it waits for no table, so an exporter can use it. */
SQL_FUNCTION(queen_stat_limit_overflows)
{
	return Int32GetDatum(ledger_overflows(own_install_id()));
}

SQL_FUNCTION(queen_stat_limits)
{
	LimitReport report = {fcinfo};
	Snapshot snapshot;

	InitMaterializedSRF(fcinfo, 0);
	report_open(&report);
	snapshot = register_snapshot_for({Table::queues, Table::log_groups});
	queues_each(snapshot, [&](const QueueRow *queue) {
		if (queue->kind == QueueKind::work)
			report_scope(&report, queue, nullptr);
	});
	groups_each(snapshot, [&](const GroupRow *group) {
		if (QueueRow queue; queue_find_by_id(group->queue_id, &queue))
			report_scope(&report, &queue, group);
	});
	UnregisterSnapshot(snapshot);
	report_close(&report);
	return keep_visible_statistics(fcinfo);
}

/* queen.list_limit_stats(queue, max_rows) returns setof record */
SQL_FUNCTION(queen_list_limit_stats)
{
	const Name name = queue_argument(fcinfo, Right::admin);
	LimitReport report = {fcinfo, max_rows_argument(fcinfo, 1)};
	QueueRow queue;
	int count;

	queue_get(setting_tenant(), name, &queue);
	InitMaterializedSRF(fcinfo, 0);
	report_open(&report);
	if (queue.kind == QueueKind::work)
		report_scope(&report, &queue, nullptr);

	const GroupRow *groups = group_list(queue.queue_id, nullptr, &count);

	for (const GroupRow &group : std::span(groups, (Size) count))
		report_scope(&report, &queue, &group);
	report_close(&report);
	return (Datum) 0;
}

} // namespace queen
