/*
 * losses.cpp: see losses.h.
 *
 * Raises. Locks: the log's counts, and their rows. Runs in backends and workers.
 */
#include "upkeep/losses.h"

#include "core/bytes.h"
#include "core/key_hash.h"
#include "log/segments/starts.h"
#include "queue/dismissal_rows.h"
#include "server/transactions/locks.h"

namespace queen
{

namespace
{

constexpr const char *loss_code = "count of lost messages";

/* A purge changes the group's id, and a new group may get the name of an old one. */
int64
loss_key(const GroupRow *group)
{
	const char *name = psprintf("%lld %s", (long long) group->created_at, group->name);

	return (int64) core::load_le<uint64>(core::key_hash({(const uint8 *) name, strlen(name)}).bytes);
}

} // namespace

bool
log_counts_losses(const QueueRow *queue)
{
	return strcmp(queue->name, "celery.answers") != 0 && strcmp(queue->name, "celery.replies") != 0 &&
		   !std::string_view(queue->name).starts_with("celery.exchange.");
}

void
loss_add(const QueueRow *queue, const GroupRow *group, int64 messages)
{
	/* two first losses could not both insert the row */
	lock_wait(lock_tag(LockClass::seek, log_start_of_new(queue->log_id)), ExclusiveLock);
	const DismissalRow old = dismissal_row_lock(group->queue_id, loss_key(group));

	(void) dismissal_row_store(
		{old.queue_id, old.key, GetCurrentTimestamp(), old.weight + messages, loss_code, "", old.tid});
}

Loss
loss_of(const GroupRow *group)
{
	const LocalArray<DismissalRow> rows = dismissal_rows_read({group->queue_id, loss_key(group)});

	return rows.count > 0 ? Loss{rows.items[0].weight, rows.items[0].at} : Loss{};
}

LocalArray<int64>
queues_with_losses()
{
	LocalArray<int64> ids = {};

	for (const DismissalRow &row : dismissal_rows_read({}))
		if ((ids.count == 0 || ids.items[ids.count - 1] != row.queue_id) && strcmp(row.code, loss_code) == 0)
			ids.append(row.queue_id);
	return ids;
}

} // namespace queen
