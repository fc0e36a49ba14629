/*
 * repair_requests.cpp: queues whose counts are wrong, and queen_internal.stat_rollup(). See repair_requests.h.
 *
 * Only the keeper's task and the SQL function raise. Locks: spinlocks, briefly. Laid out in the postmaster; backends
 * report, and keepers repair.
 */
#include "workqueue/counts/repair_requests.h"

#include "server/calls/result_rows.h"
#include "server/memory/shared_cache.h"
#include "server/processes/agenda.h"
#include "workqueue/counts/recount.h"
#include "workqueue/counts/shard_rows.h"

namespace queen
{

namespace
{

/* Stays until the keeper has seen that the counts are right. */
struct RepairRequest
{
	Oid install_id;
	int64 log_id;
	int64 reported;	   /* when it was last reported, by RepairRequestsShared.clock */
	int64 turn;		   /* its position in the keeper's line, by the same clock */
	int64 unconfirmed; /* counts that the last attempt repaired, if it committed */
	DriftFinder finder;
};

/*
 * Of all databases. When there is no room, the oldest report is replaced: its database may have no keeper, and
 * otherwise the next failure reports it again.
 */
using Reports = SharedCache<RepairRequest, 1, 64>;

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
	std::atomic<int64> clock;
	slock_t lock; /* of the totals */
	Totals totals;
};

constinit RepairRequestsShared *shared = nullptr;

void
lay_out(void *memory)
{
	memset(memory, 0, sizeof(RepairRequestsShared));
	SpinLockInit(&((RepairRequestsShared *) memory)->lock);
}

/* Not under the install_id: the keeper must also find the reports of an extension that was dropped. */
CacheKey
report_key(Oid install_id, int64 log_id)
{
	return {InvalidOid, log_id, install_id};
}

/* Move this database's first report to the end of the line. Returns false once each has had its turn in this round. */
bool
take_next(RepairRequest *taken, int64 round_began)
{
	*taken = {.turn = PG_INT64_MAX};
	Reports::each(InvalidOid, [&](const CacheKey &, const RepairRequest &report) {
		if (report.turn < taken->turn)
			*taken = report;
	});
	if (taken->turn > round_began)
		return false;
	Reports::find(report_key(taken->install_id, taken->log_id),
				  [](Reports::Entry &entry) { entry.value.turn = ++shared->clock; });
	return true;
}

/* Record an attempt. If it found nothing to repair, free the slot, unless the queue was reported again meanwhile. */
void
settle(const RepairRequest *taken, int64 repaired)
{
	const TimestampTz now = GetCurrentTimestamp();

	Reports::find(report_key(taken->install_id, taken->log_id), [&](Reports::Entry &entry) {
		entry.value.unconfirmed = repaired;
		if (repaired == 0 && entry.value.reported == taken->reported)
			entry = {};
	});
	if (repaired != 0 || taken->unconfirmed == 0)
		return;
	SpinLockAcquire(&shared->lock);
	shared->totals.rebuilds++;
	shared->totals.repaired += taken->unconfirmed;
	shared->totals.last_rebuild = now;
	SpinLockRelease(&shared->lock);
}

/* Returns false if another session is repairing, dropping or purging the queue. */
bool
repair(RepairRequest *report)
{
	QueueRow queue;
	const bool found = report->install_id == own_install_id() && queue_find_by_log(report->log_id, &queue);
	int64 repaired = 0;

	if (found && !recount_repair(report->log_id, false, &repaired))
		return false;
	if (!found)
		report->unconfirmed = 0;
	/* the commit writes the repair and may fail, so only the next attempt can confirm it */
	settle(report, repaired);
	if (found && repaired == 0 && report->unconfirmed > 0)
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
	static constinit SharedPart part = {"queen repair totals", sizeof(RepairRequestsShared), lay_out,
										attach_to<shared>};

	Reports::init("queen repair requests");
	shared_memory_join(&part);
}

void
repair_request_add(Oid install_id, int64 log_id, DriftFinder finder)
{
	const TimestampTz now = GetCurrentTimestamp();

	if (shared == nullptr)
		return;
	if (finder == DriftFinder::commit)
	{
		SpinLockAcquire(&shared->lock);
		shared->totals.failures++;
		shared->totals.last_failure = now;
		SpinLockRelease(&shared->lock);
	}
	(void) Reports::insert(
		report_key(install_id, log_id), [](const RepairRequest &report) { return report.reported; }, PG_INT64_MAX,
		[&](Reports::Entry &entry, uint64 serial) {
			if (serial != 0)
				entry.value = {install_id, log_id, 0, ++shared->clock};
			entry.value.finder = finder;
			entry.value.reported = ++shared->clock;
		});
	agenda_request(WorkerKind::keeper);
}

bool
repair_request_pending()
{
	bool found = false;

	Reports::each(InvalidOid, [&](const CacheKey &, const RepairRequest &) { found = true; });
	return found;
}

void
repair_requests_forget(Oid database)
{
	Reports::forget(database, InvalidOid);
}

bool
repair_request_step()
{
	const int64 round_began = shared != nullptr ? shared->clock.load() : 0;
	RepairRequest report;

	while (take_next(&report, round_began))
		if (repair(&report))
			return true;
	return false;
}

/* queen_internal.stat_rollup() returns record; null without shared memory */
SQL_FUNCTION(queen_stat_rollup)
{
	Totals totals;

	if (shared == nullptr)
		return make_row(fcinfo, {});
	SpinLockAcquire(&shared->lock);
	totals = shared->totals;
	SpinLockRelease(&shared->lock);
	return make_row(fcinfo, {totals.failures, totals.rebuilds, totals.repaired,
							 null_if(totals.last_failure == 0, totals.last_failure),
							 null_if(totals.last_rebuild == 0, totals.last_rebuild)});
}

} // namespace queen
