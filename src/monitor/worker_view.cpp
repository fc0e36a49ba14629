/*
 * worker_view.cpp: queen_internal.stat_app_workers(): the roster, with what each worker holds.
 *
 * Raises. Locks: AccessShareLock on the tables of leases. Runs in backends.
 */

#include "consumer/roster.h"
#include "consumer/worker_leases.h"
#include "log/catalog/groups.h"
#include "log/catalog/partitions.h"
#include "queue/consumers.h"
#include "queue/queues.h"
#include "server/calls/json_writer.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

/* How long a worker that holds nothing is shown after it was last heard of, unless it has said goodbye. */
constexpr int64 shown_for = 5 * USECS_PER_MINUTE;

bool
may_see(FunctionCallInfo fcinfo, const char *queue)
{
	return sees_all_statistics(fcinfo) || may_use_queue(fcinfo, Right::admin, name_from_cstring(queue));
}

/* Returns false if its queue is gone, or is not the caller's. */
bool
write_lease(FunctionCallInfo fcinfo, JsonWriter *out, PartitionTable *partitions, const WorkerLease *lease)
{
	PartitionRow partition;
	GroupRow group;
	QueueRow queue;
	const bool exists = lease->log_id != 0
							? queue_find_by_log(lease->log_id, &queue)
							: group_find_by_id(lease->group_id, &group) && queue_find_by_id(group.queue_id, &queue) &&
								  partition_find_by_id(partitions, lease->partition_id, &partition);

	if (!exists || !may_see(fcinfo, queue.name))
		return false;
	out->open(nullptr, '{');
	out->string("queue", queue.name);
	if (lease->log_id != 0)
		out->uuid("message_id", &lease->job_id);
	else
	{
		out->string("consumer_group", group.name);
		out->string("partition", partition.name);
	}
	out->close('}');
	return true;
}

const char *
state_of(const RosterEntry *worker, int32 held, TimestampTz now)
{
	if (!worker->is_alive(now))
		return worker->gone_at != 0 || worker->is_broken ? "gone" : "silent";
	if (worker->stage != WorkerStage::working)
		return "stopping";
	return held > 0 ? "working" : "idle";
}

/* The entries are in the order of worker and pid. */
Datum
backend_pids_of(const RosterEntry *worker, const LocalArray<ConsumerEntry> &entries)
{
	ArrayBuildState *pids = initArrayResult(INT4OID, CurrentMemoryContext, false);
	int32 last = 0;

	for (const ConsumerEntry *entry = std::ranges::lower_bound(entries, worker->key, {}, &ConsumerEntry::worker);
		 entry != entries.end() && entry->worker == worker->key; last = entry++->pid)
		if (entry->pid != last)
			(void) accumArrayResult(pids, Int32GetDatum(entry->pid), false, INT4OID, CurrentMemoryContext);
	return makeArrayResult(pids, CurrentMemoryContext);
}

void
put_worker(FunctionCallInfo fcinfo, const RosterEntry *worker, std::span<const WorkerLease> leases,
		   PartitionTable *partitions, Datum backend_pids)
{
	const WorkerProfile *profile = &worker->profile;
	const TimestampTz now = GetCurrentTimestamp();
	const auto text_cell = [](const char *text) { return Cell(*text != '\0' ? text : nullptr); };
	ArrayBuildState *queues = initArrayResult(TEXTOID, CurrentMemoryContext, false);
	TimestampTz since = DT_NOEND;
	int32 held = 0;
	JsonWriter holds;

	holds.begin('[');
	for (const WorkerLease &lease : leases)
		if (write_lease(fcinfo, &holds, partitions, &lease))
		{
			held++;
			since = lease.since != 0 ? Min(since, lease.since) : since;
		}
	holds.close(']');
	for (const char *queue = profile->queues; *queue != '\0'; queue += strlen(queue) + 1)
		if (may_see(fcinfo, queue))
			(void) accumArrayResult(queues, CStringGetTextDatum(queue), false, TEXTOID, CurrentMemoryContext);
	if (held == 0 &&
		(worker->stage == WorkerStage::stopped || (worker->waiter == 0 && worker->last_call < now - shown_for) ||
		 (queues->nelems == 0 && !may_see(fcinfo, ""))))
		return;
	put_row(fcinfo,
			{&worker->tenant, &worker->id, text_cell(profile->name), text_cell(profile->host),
			 null_if(profile->pid == 0, profile->pid), text_cell(profile->library), text_cell(profile->version),
			 GetUserNameFromId(worker->role, true), state_of(worker, held, now),
			 datum_cell(makeArrayResult(queues, CurrentMemoryContext)), profile->queue_count,
			 null_if(profile->slots == 0, profile->slots), held,
			 datum_cell(DirectFunctionCall1(jsonb_in, CStringGetDatum(TextDatumGetCString(holds.finish())))),
			 null_if(since == DT_NOEND, since), worker->pooled, null_if(profile->started_at == 0, profile->started_at),
			 worker->last_call, datum_cell(backend_pids)});
}

} // namespace

/* queen_internal.stat_app_workers() returns setof record */
SQL_FUNCTION(queen_stat_app_workers)
{
	const LocalArray<RosterEntry> workers = roster_read();
	const auto key_of = [](const WorkerLease &lease) { return lease.tag.worker; };
	PartitionTable partitions;

	InitMaterializedSRF(fcinfo, 0);
	if (workers.count == 0)
		return (Datum) 0;

	const LocalArray<WorkerLease> leases = worker_leases_read(std::ranges::any_of(workers, &RosterEntry::uses_logs));
	Consumers consumers = consumers_read();

	for (const MissingQueue &missing : consumers.missing)
		consumers.entries.append(missing.consumer);
	std::ranges::sort(consumers.entries, {},
					  [](const ConsumerEntry &entry) { return std::pair(entry.worker, entry.pid); });
	std::ranges::sort(leases, {}, key_of);
	partition_table_open(&partitions, AccessShareLock);
	for (const RosterEntry &worker : workers)
		if (sees_all_statistics(fcinfo) || memcmp(&worker.tenant, setting_tenant(), UUID_LEN) == 0)
			put_worker(fcinfo, &worker,
					   {std::ranges::lower_bound(leases, worker.key, {}, key_of),
						std::ranges::upper_bound(leases, worker.key, {}, key_of)},
					   &partitions, backend_pids_of(&worker, consumers.entries));
	partition_table_close(&partitions);
	return (Datum) 0;
}

} // namespace queen
