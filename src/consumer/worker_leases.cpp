/*
 * worker_leases.cpp: the leases of workers. See worker_leases.h and README.md.
 *
 * Raises. Locks: the rows that a sweep changes, without waiting. Runs in backends (reading) and keepers.
 */
#include "consumer/worker_leases.h"

#include "consumer/roster.h"
#include "log/pop/ack.h"
#include "server/clock.h"
#include "server/processes/agenda.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/counts/in_flight_scan.h"
#include "workqueue/counts/shard_rows.h"
#include "workqueue/end/verdicts.h"

namespace queen
{

namespace
{

/* Sweeps for a take that may yet commit, or a row that is locked, come after 1, 2, 4 ... 256 seconds. */
constexpr int max_sweeps = 9;

struct BusyLog
{
	int64 log_id;
	int64 in_flight;
};

void
add_jobs(LocalArray<WorkerLease> *leases, Snapshot snapshot)
{
	const TimestampTz now = GetCurrentTimestamp();
	Relation table = open_table(Table::messages, AccessShareLock);
	LocalHash<BusyLog> logs;
	IndexScan scan;

	logs.create("queen busy logs");
	shard_rows_each(snapshot, [&](const ShardCounts *counts) {
		if (counts->in_flight != 0)
			logs.enter(counts->log_id)->in_flight += counts->in_flight;
	});
	in_flight_scan_open(&scan, table, in_flight_leased, snapshot);
	logs.each([&](const BusyLog *log) {
		MessageRow row;

		for (int16 priority = priority_low; priority <= priority_high && log->in_flight != 0; priority++)
			for (message_scan_start(&scan, MarkedIndex::in_flight, log->log_id, priority, now); index_scan_next(&scan);)
				if (message_row_read(scan.slot, &row); row.tag.worker != 0)
					leases->append({row.tag, *DatumGetUUIDP(row.values[message_col_receipt]), row.log_id,
									*DatumGetUUIDP(row.values[message_col_id]),
									DatumGetTimestampTz(row.values[message_col_delivered_at])});
	});
	index_scan_close(&scan);
	table_close(table, NoLock);
}

void
add_cursor(LocalArray<WorkerLease> *leases, const Datum *values, const bool *nulls)
{
	int64 keys[2];
	Cursor cursor;

	cursor_read_columns(values, nulls, keys, &cursor);
	if (cursor.tag.worker == 0 || cursor.lease_until <= GetCurrentTimestamp())
		return;

	WorkerLease lease = {.tag = cursor.tag, .group_id = keys[1], .partition_id = keys[0]};

	memcpy(&lease.lease, &cursor.lease, UUID_LEN);
	leases->append(lease);
}

/* Is it certain that the worker has not started this delivery, and will not? */
bool
can_take_back(const RosterEntry *worker, const DeliveryTag &tag)
{
	return (worker->gone_at != 0 && tag.phase == DeliveryPhase::unstarted) ||
		   (tag.take != 0 && std::ranges::find(worker->unanswered, tag.take) != std::end(worker->unanswered));
}

/* However late the sweep is, a worker that is alive after all has time for a heartbeat. */
TimestampTz
cut_end(const RosterEntry *worker, const QueueRow *queue, TimestampTz end)
{
	const TimestampTz now = GetCurrentTimestamp();
	const int64 short_time = short_lease_time(queue);
	TimestampTz from = 0;

	/* it may have called since the sweep began; a later heartbeat finds the row locked, and is repeated */
	roster_change(worker->key, [&](const RosterEntry *entry) { from = entry->gone_at; });
	/* no heartbeat has named this lease since the worker came back */
	if (from == 0 && end > now + short_time && end < worker->first_call + queue->options.worker_timeout)
		from = worker->back_at;
	return from == 0 ? DT_NOEND : Max(from + short_time, now + short_time / 2);
}

/* These two return false if the row is locked. Sleeping consumers must be told, since they know the old end. */
bool
sweep_job(const RosterEntry *worker, const WorkerLease *lease, TimestampTz latest = DT_NOEND)
{
	const JobVerdict requeue = {
		.message_id = &lease->job_id, .receipt = &lease->lease, .end = DeliveryEnd::requeue, .keeps_place = true};
	ReceiptReader reader;

	receipt_reader_open(&reader, true, &worker->tenant);
	if (receipt_lock(&reader, &lease->job_id, &lease->lease))
	{
		const TimestampTz until =
			std::max(std::min(cut_end(worker, &reader.queue, reader.row.visible_at), latest), lease->since);

		if (can_take_back(worker, reader.row.tag))
			(void) delivery_give_back(&reader, &requeue);
		else
			(void) delivery_move_end(&reader, Min(until, reader.row.visible_at), reader.row.tag);
		queue_tell(reader.queue.queue_id);
	}
	receipt_reader_close(&reader);
	return !reader.met_lock;
}

bool
sweep_partition(const RosterEntry *worker, const WorkerLease *lease, TimestampTz latest = DT_NOEND)
{
	HeldLease held;
	QueueRow queue;
	const LeaseState state = lease_try(&held, &lease->lease, DT_NOBEGIN, &worker->tenant);

	if (state == LeaseState::held && queue_find_by_id(held.group.queue_id, &queue))
	{
		const TimestampTz until = std::min(cut_end(worker, &queue, held.cursor.lease_until), latest);

		if (can_take_back(worker, held.cursor.tag))
			lease_release(&held);
		else
			(void) lease_move_end(&held, &queue, Min(until, held.cursor.lease_until));
		queue_tell(queue.queue_id);
	}
	lease_close(&held);
	return state != LeaseState::locked;
}

/* Returns when the worker's leases need another sweep, or 0. */
TimestampTz
sweep(const RosterEntry *worker, const LocalArray<WorkerLease> &leases)
{
	bool again = worker->unanswered[0] != 0;
	/* a user's trigger may refuse a row, and that must not keep other workers' leases from being cut */
	const ErrorData *error = try_without_waiting([&] {
		for (const WorkerLease &lease : leases)
			if (lease.tag.worker == worker->key &&
				(worker->gone_at != 0 || worker->back_at != 0 || can_take_back(worker, lease.tag)))
				again |= !(lease.log_id != 0 ? sweep_job(worker, &lease) : sweep_partition(worker, &lease));
	});

	if (error != nullptr)
		ereport(LOG,
				(errcode(error->sqlerrcode), errmsg("could not end the leases of a lost worker: %s", error->message)));
	if ((!again && error == nullptr) || worker->sweeps >= max_sweeps)
		return 0;
	return GetCurrentTimestamp() + (USECS_PER_SEC << worker->sweeps);
}

} // namespace

LocalArray<WorkerLease>
worker_leases_read(bool of_logs)
{
	LocalArray<WorkerLease> leases = {};
	EraHandle cursors;

	/* lock before the snapshot, as the collector does */
	table_close(open_table(Table::messages, AccessShareLock), NoLock);
	era_open_to_read(&cursors, &cursor_table);

	Snapshot snapshot = register_latest_snapshot();

	add_jobs(&leases, snapshot);
	if (of_logs)
		era_each(&cursors, snapshot, std::bind_front(add_cursor, &leases));
	era_close(&cursors);
	UnregisterSnapshot(snapshot);
	return leases;
}

bool
worker_lease_cut(const WorkerLease *lease, const pg_uuid_t *tenant, TimestampTz until)
{
	const RosterEntry unlisted = {.tenant = *tenant};

	return (lease->log_id != 0 ? sweep_job : sweep_partition)(&unlisted, lease, until);
}

core::Micros
worker_leases_sweep(core::Micros began)
{
	static constinit core::Micros rests_until = 0;

	if (began < rests_until)
	{
		const auto is_pending = [](const RosterEntry &worker) {
			return worker.sweep_at != 0 || (worker.gone_at == 0 && (worker.is_broken || worker.silence_counts()));
		};

		if (std::ranges::any_of(roster_read(), is_pending))
			agenda_foresee(Chore::punctual);
		return rests_until;
	}

	TimestampTz next = worker_deaths_judge();
	const LocalArray<RosterEntry> workers = roster_read();
	const TimestampTz now = GetCurrentTimestamp();
	const auto is_due = [&](const RosterEntry &worker) {
		return worker.sweep_at != 0 && (worker.sweeps == 0 || worker.sweep_at <= now);
	};
	LocalArray<WorkerLease> leases = {};

	/* one that has not declared itself since a restart may hold anything */
	if (std::ranges::any_of(workers, is_due))
		leases = worker_leases_read(std::ranges::any_of(workers, [&](const RosterEntry &worker) {
			return is_due(worker) && (worker.uses_logs || worker.declared_at == 0);
		}));
	for (const RosterEntry &worker : workers)
	{
		const TimestampTz again = is_due(worker) ? sweep(&worker, leases) : worker.sweep_at;

		if (again != 0)
			next = Min(next, again);
		if (is_due(worker))
			roster_change(worker.key, [&](RosterEntry *entry) {
				/* otherwise there is a new reason, for which the keeper has been woken */
				if (entry->sweep_at != worker.sweep_at)
					return;
				entry->sweep_at = again;
				entry->sweeps++;
				if (again != 0)
					return;
				memset(entry->unanswered, 0, sizeof(entry->unanswered));
				entry->back_at = 0;
			});
	}
	/* workers that keep dying get a quarter of the keeper's time */
	rests_until = began + 4 * (monotonic_now() - began);
	agenda_foresee(Chore::punctual, next);
	return monotonic_time(next);
}

} // namespace queen
