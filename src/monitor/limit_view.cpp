/*
 * limit_view.cpp: queen.stat_limits, which shows the ledger with the names of queues, groups and keys.
 *
 * Raises. Locks: AccessShareLock on tables; the ledger's, briefly. Runs in backends; a standby's ledger is empty.
 */
#include "admission/admission.h"
#include "log/names/groups.h"
#include "server/result_rows.h"
#include "workqueue/keys.h"
#include "workqueue/message_rows.h"

namespace queen
{

namespace
{

struct Report
{
	FunctionCallInfo fcinfo;
	QueueTable queues;
	MessageTable messages;
};

constexpr const char *limit_names[] = {nullptr,		 "max_in_flight_per_key", "rate_limit_per_key", "max_in_flight",
									   "rate_limit", "queen.limits_size"};
static_assert(lengthof(limit_names) == (int) Refusal::memory + 1);

/* The key's name and its oldest new message. The name's data is null if there is no such message. */
Name
find_waiting(Report *report, const QueueRow *queue, int64 key, TimestampTz *oldest)
{
	Name name = {};
	IndexScan scan;

	message_scan_open(&scan, &report->messages, MarkedIndex::keyed, nullptr);
	for (int16 priority = priority_low; priority <= priority_high; priority++)
		if (index_scan_first(&scan, {queue->log_id, priority, key}) &&
			!slot_attisnull(scan.slot, message_col_headers + 1))
		{
			name = key_of(DatumGetJsonbPCopy(slot_datum(scan.slot, message_col_headers)));
			*oldest = Min(*oldest, slot_int8(scan.slot, message_col_enqueued_at));
		}
	index_scan_close(&scan);
	return name;
}

void
report_scope(Report *report, const QueueRow *queue, const char *group, const ledger::ScopeId &id)
{
	const ledger::Limits limits = limits_of(&queue->options);
	int64 key = ledger::no_key;

	if (!limits.count_places() && !limits.count_rates())
		return;
	do
	{
		const ledger::Limit &limit = key == ledger::no_key ? limits.total : limits.per_key;
		TimestampTz oldest = DT_NOEND;
		ledger::Standing standing = {};
		bool known = false;
		Name name = {};

		CHECK_FOR_INTERRUPTS();
		find_scope(id, [&](ledger::Ledger &data, ledger::Scope &scope) {
			ledger::expire(data, scope, ledger_now());
			known = scope.version != 0 || scope.too_large;
			if (known)
				standing = ledger::standing(data, scope, key);
		});
		if (key != ledger::no_key && standing.refusal != Refusal::none)
			name = find_waiting(report, queue, key, &oldest);
		if (key == ledger::no_key || name.data != nullptr)
			put_row(report->fcinfo,
					{&queue->tenant, queue->name, group, name.data != nullptr ? Cell(name) : Cell(nullptr),
					 limit_names[(int) standing.refusal],
					 null_if(!known || !limits.count_places(), standing.usage.in_flight),
					 null_if(!known || limit.rate == 0, standing.usage.delivered),
					 null_if(oldest == DT_NOEND, oldest)});
		key = standing.next_key;
	} while (key != ledger::no_key);
}

void
report_queue(const QueueRow *queue, void *report)
{
	if (queue->kind == QueueKind::work)
		report_scope((Report *) report, queue, nullptr, scope_id(own_tables(), queue->log_id));
}

void
report_group(const GroupRow *group, void *arg)
{
	Report *report = (Report *) arg;
	QueueRow queue;

	if (queue_find_by_id(&report->queues, group->queue_id, &queue))
		report_scope(report, &queue, group->name, scope_id(own_tables(), queue.queue_id, group->group_id));
}

} // namespace

QUEEN_FUNCTION(queen_stat_limits)

Datum
queen_stat_limits(PG_FUNCTION_ARGS)
{
	Report report = {fcinfo};
	Snapshot snapshot;

	InitMaterializedSRF(fcinfo, 0);
	queue_table_open(&report.queues, AccessShareLock);
	message_table_open(&report.messages, AccessShareLock);
	snapshot = register_latest_snapshot();
	queues_each(snapshot, report_queue, &report);
	groups_each(snapshot, report_group, &report);
	UnregisterSnapshot(snapshot);
	message_table_close(&report.messages);
	queue_table_close(&report.queues);
	return (Datum) 0;
}

} // namespace queen
