/*
 * repair_requests.cpp: queues whose counts are wrong, and queen.stat_rollup(). See repair_requests.h.
 *
 * Only the keeper's task and the SQL function raise. Locks: one LWLock, briefly. Laid out in the postmaster; backends
 * report, and keepers repair.
 */
#include "workqueue/counts/repair_requests.h"

#include "server/calls/result_rows.h"
#include "server/memory/shared_memory.h"
#include "server/processes/keeper_presence.h"
#include "workqueue/counts/recount.h"
#include "workqueue/counts/shard_rows.h"

namespace queen
{

namespace
{

/*
 * Of all databases. When there is no room, the oldest report is replaced: its database may have no keeper, and
 * otherwise the next failure reports it again.
 */
constexpr int max_reports = 64;

/* Stays until the keeper has seen that the counts are right. A free slot is all zero. */
struct RepairRequest
{
	Oid database;
	Oid install_id;
	int64 log_id;
	uint64 reported;   /* when it was last reported, by RepairRequestsShared.clock */
	uint64 turn;	   /* its position in the keeper's line, by the same clock */
	int64 unconfirmed; /* counts that the last attempt repaired, if it committed */
	DriftFinder finder;
};

/* Of all databases, since the server started. */
struct Totals
{
	int64 failures; /* of transactions: QN003 */
	int64 rebuilds;
	int64 repaired; /* shards */
	TimestampTz last_failure;
	TimestampTz last_rebuild;
};

struct RepairRequestsShared
{
	LWLockPadded lock;
	uint64 clock;
	RepairRequest reports[max_reports];
	Totals totals;
};

constinit RepairRequestsShared *shared = nullptr;

void
lay_out(void *memory)
{
	memset(memory, 0, sizeof(RepairRequestsShared));
	LWLockInitialize(&((RepairRequestsShared *) memory)->lock.lock, LWLockNewTrancheId("queen_drifted"));
}

bool
is_for(const RepairRequest *report, Oid database, Oid install_id, int64 log_id)
{
	return report->database == database && report->install_id == install_id && report->log_id == log_id;
}

/* Move this database's first report to the end of the line. Returns false once each has had its turn in this round. */
bool
take_next(RepairRequest *taken, uint64 *round_began)
{
	RepairRequest *next = nullptr;

	LWLockAcquire(&shared->lock.lock, LW_EXCLUSIVE);
	*round_began = Min(*round_began, shared->clock);
	for (RepairRequest &report : shared->reports)
		if (report.database == MyDatabaseId && report.turn <= *round_began &&
			(next == nullptr || report.turn < next->turn))
			next = &report;
	if (next != nullptr)
	{
		next->turn = ++shared->clock;
		*taken = *next;
	}
	LWLockRelease(&shared->lock.lock);
	return next != nullptr;
}

/* Record an attempt. If it found nothing to repair, free the slot, unless the queue was reported again meanwhile. */
void
settle(const RepairRequest *taken, int64 repaired)
{
	LWLockAcquire(&shared->lock.lock, LW_EXCLUSIVE);
	for (RepairRequest &report : shared->reports)
		if (is_for(&report, taken->database, taken->install_id, taken->log_id))
		{
			report.unconfirmed = repaired;
			if (repaired == 0 && report.reported == taken->reported)
				report = {};
		}
	if (repaired == 0 && taken->unconfirmed > 0)
	{
		shared->totals.rebuilds++;
		shared->totals.repaired += taken->unconfirmed;
		shared->totals.last_rebuild = GetCurrentTimestamp();
	}
	LWLockRelease(&shared->lock.lock);
}

/* Returns false if another session is repairing, dropping or purging the queue. */
bool
repair(RepairRequest *report)
{
	QueueRow queue;
	const bool found = report->install_id == own_install_id() && queue_find_by_log(report->log_id, &queue);
	int64 repaired = 0;

	Assert(report->database == MyDatabaseId);
	if (found && !recount_repair(report->log_id, false, &repaired))
		return false;
	if (!found)
		report->unconfirmed = 0;
	/* the commit writes the repair and may fail, so only the next attempt can confirm it */
	settle(report, repaired);
	if (repaired == 0 && report->unconfirmed > 0)
		ereport(
			LOG,
			(errmsg("queen: corrected %lld message counts of queue \"%s\"", (long long) report->unconfirmed,
					queue.name),
			 report->finder == DriftFinder::commit ? errdetail("A transaction found them wrong (QN003).")
												   : errdetail("A collection of statistics found them wrong (QN004)."),
			 errhint("This happens only if queen's tables are modified directly, or their triggers are disabled.")));
	return true;
}

} // namespace

void
repair_requests_init()
{
	static constinit SharedPart part = {"queen drifted", sizeof(RepairRequestsShared), lay_out, attach_to<shared>,
										repair_requests_forget};

	shared_memory_join(&part);
}

void
repair_request_add(Oid install_id, int64 log_id, DriftFinder finder)
{
	const TimestampTz now = GetCurrentTimestamp();
	RepairRequest *slot = nullptr;

	if (shared == nullptr)
		return;
	LWLockAcquire(&shared->lock.lock, LW_EXCLUSIVE);
	if (finder == DriftFinder::commit)
	{
		shared->totals.failures++;
		shared->totals.last_failure = now;
	}
	for (RepairRequest &report : shared->reports)
	{
		if (is_for(&report, MyDatabaseId, install_id, log_id))
		{
			slot = &report;
			break;
		}
		if (slot == nullptr || report.reported < slot->reported)
			slot = &report;
	}
	if (!is_for(slot, MyDatabaseId, install_id, log_id))
		*slot = {MyDatabaseId, install_id, log_id, 0, ++shared->clock, 0, finder};
	slot->finder = finder;
	slot->reported = ++shared->clock;
	LWLockRelease(&shared->lock.lock);
	keeper_wake();
}

bool
repair_request_pending()
{
	bool found = false;

	if (shared == nullptr)
		return false;
	LWLockAcquire(&shared->lock.lock, LW_SHARED);
	for (int i = 0; i < max_reports && !found; i++)
		found = shared->reports[i].database == MyDatabaseId;
	LWLockRelease(&shared->lock.lock);
	return found;
}

void
repair_requests_forget(Oid database)
{
	if (shared == nullptr)
		return;
	LWLockAcquire(&shared->lock.lock, LW_EXCLUSIVE);
	for (RepairRequest &report : shared->reports)
		if (report.database == database)
			report = {};
	LWLockRelease(&shared->lock.lock);
}

bool
repair_request_step()
{
	uint64 round_began = PG_UINT64_MAX;
	RepairRequest report;

	while (shared != nullptr && take_next(&report, &round_began))
		if (repair(&report))
			return true;
	return false;
}

QUEEN_FUNCTION(queen_stat_rollup)

/* queen.stat_rollup() returns record; null without shared memory */
Datum
queen_stat_rollup(PG_FUNCTION_ARGS)
{
	Totals totals;

	if (shared == nullptr)
		return make_row(fcinfo, {});
	LWLockAcquire(&shared->lock.lock, LW_SHARED);
	totals = shared->totals;
	LWLockRelease(&shared->lock.lock);
	return make_row(fcinfo, {totals.failures, totals.rebuilds, totals.repaired,
							 null_if(totals.last_failure == 0, totals.last_failure),
							 null_if(totals.last_rebuild == 0, totals.last_rebuild)});
}

} // namespace queen
