/*
 * targets.cpp: the partitions that a flush writes, from names to ids. See targets.h.
 *
 * Raises. Locks: the names of new queues, then of new partitions, in name order, to the end of the transaction. Runs in
 * backends, in PRE_COMMIT.
 */
#include "log/push/targets.h"

#include "log/catalog/partitions.h"
#include "log/segments/starts.h"
#include "log/segments/tail_cache.h"
#include "message/encryption.h"
#include "queue/notify.h"
#include "queue/queues.h"
#include "server/memory/containers.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

[[noreturn]] void
refuse_creation(const char *what, Name name)
{
	ereport(ERROR,
			(errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
			 errmsg("cannot PREPARE a transaction that creates %s \"%s\" by a push", what, name_to_cstring(name)),
			 errhint("Push to it once in a transaction of its own, or commit in one phase.")));
}

/* Consecutive targets of one queue, some of which are not cached. */
struct QueueRun
{
	int first;
	int end;
	KnownName known;
	bool was_read; /* from the table, so its names have not been sought in the shared cache */
	bool own;	   /* this transaction wrote the queue's row, and a rollback sends no invalidation */
};

struct Resolver
{
	FlushTarget *targets;
	const uint64 *counts;
	bool preparing;
	uint64 generation; /* names_generation() before any row was read */
	NamingPermit permit;
	PartitionMaker partitions;

	bool
	is_pending(int i) const
	{
		return counts[i] > 0 && targets[i].known.partition_id == 0;
	}
};

/* Find or create the run's queue. */
void
read_queue(const Resolver *resolver, BufferedQueue *queue, QueueRun *run)
{
	QueueRow row;

	if (queue->is_captured || !resolver->preparing)
		queue_ensure(&queue->tenant, queue->name, queue->may_create, &row);
	else if (!queue_find(&queue->tenant, queue->name, &row))
		refuse_creation("queue", queue->name);
	queue_check_kind(&row, QueueKind::log, hint_for_push);
	if (queue->begins_encrypted)
		(void) encryption_begin(&queue->tenant, queue->name);
	run->known = {};
	run->known.queue_id = row.queue_id;
	run->known.log_id = row.log_id;
	run->known.compression = row.options.compression;
	run->known.dedup_window = row.options.dedup_window;
	run->known.dedup_error = row.options.dedup == OnDuplicate::error;
	run->known.record_producer = row.options.record_producer;
	run->known.encrypted = row.options.encrypted;
	run->known.channel = row.options.notify ? queue_channel(&queue->tenant, queue->name.data, queue->name.size) : 0;
	run->was_read = true;
	run->own = row.own;
	if (!row.own)
		known_queue_put(queue, &run->known, resolver->generation);
}

/*
 * Give the partitions that we have just created their starts, and cache their tails, so that their first appends
 * neither lock nor search them.
 */
void
start_partitions(Oid install_id, const KnownName *queue, const LocalArray<int64> &created)
{
	LogStart common;
	LogStart start;
	TransactionId changer;

	/* read only now: until our rows were inserted, partitions of these names may have been deleted */
	log_start_read(log_start_of_new(queue->log_id), &common);
	start.offset = common.offset;
	for (const int64 partition_id : created)
	{
		CHECK_FOR_INTERRUPTS();
		if (start.offset > 0)
			log_start_write(partition_id, &start);
		tail_put_new(install_id, partition_id, {start.offset, start.last_created_at});
	}
	if (!TailCache::exists())
		return;
	/* a drop that begins after this check finds the rows and evicts the tails; an earlier one may have missed them */
	if (queue_log_state(queue->queue_id, queue->log_id, &changer) != LogState::alive)
		for (const int64 partition_id : created)
			tail_put_new(install_id, partition_id, {no_tail});
}

void
resolve_partitions(Resolver *resolver, const QueueRun *run)
{
	const BufferedQueue *queue = resolver->targets[run->first].buffered->queue;
	const bool may_create = !resolver->preparing || queue->is_captured;
	LocalArray<int64> created = {};

	for (int i = run->first; i < run->end; i++)
	{
		FlushTarget *target = &resolver->targets[i];
		const Name name = target->buffered->name;
		PartitionOrigin origin;
		int64 partition_id;

		if (!resolver->is_pending(i))
			continue;
		target->known = run->known;
		if (run->was_read &&
			(target->known.partition_id = tail_find_name(queue->install_id, run->known.log_id, name)) != 0)
			continue;
		origin = partition_maker_ensure(&resolver->partitions, may_create ? &queue->tenant : nullptr, run->known.log_id,
										name, &partition_id);
		if (origin == PartitionOrigin::absent)
			refuse_creation("partition", name);
		target->known.partition_id = partition_id;
		if (origin == PartitionOrigin::created)
			created.append(partition_id);
		if (origin != PartitionOrigin::committed || run->own)
			continue;
		known_name_put(target->buffered, &target->known, resolver->generation);
		tail_put_name(resolver->permit, queue->install_id, run->known.log_id, name, partition_id);
	}
	if (created.count > 0)
		start_partitions(queue->install_id, &run->known, created);
}

/* Look up the uncached targets in the tables: all queues first, then the partitions. */
void
resolve_by_tables(FlushTarget *targets, const uint64 *counts, int count, bool preparing, bool trust_queues)
{
	Resolver resolver = {targets, counts, preparing, names_generation(), tail_naming_permit()};
	LocalArray<QueueRun> runs = {};

	for (int i = 0; i < count; i++)
	{
		BufferedQueue *queue = targets[i].buffered->queue;
		QueueRun run = {i, i + 1};

		if (!resolver.is_pending(i))
			continue;
		while (run.end < count && targets[run.end].buffered->queue == queue)
			run.end++;
		if (!trust_queues || !known_queue_find(queue, &run.known))
			read_queue(&resolver, queue, &run);
		runs.append(run);
		i = run.end - 1;
	}
	partition_maker_open(&resolver.partitions);
	for (const QueueRun &run : runs)
		resolve_partitions(&resolver, &run);
	partition_maker_close(&resolver.partitions);
}

} // namespace

FlushTarget *
targets_resolve(BufferedPartition **sorted, const uint64 *counts, int count, bool preparing)
{
	FlushTarget *targets =
		(FlushTarget *) palloc_extended(sizeof(FlushTarget) * (Size) count, MCXT_ALLOC_HUGE | MCXT_ALLOC_ZERO);
	bool all_known = true;

	/* see changes that were committed before this flush */
	AcceptInvalidationMessages();
	for (int i = 0; i < count; i++)
	{
		targets[i].buffered = sorted[i];
		if (counts[i] > 0 && !known_name_find(sorted[i], &targets[i].known))
			all_known = false;
	}
	if (!all_known)
		resolve_by_tables(targets, counts, count, preparing, true);
	return targets;
}

void
targets_create(const BufferedQueue *queue)
{
	int count;
	BufferedPartition **sorted = push_buffer_sorted(&count);
	auto *counts = (uint64 *) palloc(sizeof(uint64) * (Size) count);

	for (int i = 0; i < count; i++)
		counts[i] = sorted[i]->queue == queue;
	(void) targets_resolve(sorted, counts, count, false);
}

void
target_resolve_again(FlushTarget *target, bool preparing)
{
	const int64 deleted = target->known.partition_id;
	constexpr uint64 one = 1;

	/* the keys were taken in the old partition, and would not reject duplicates in the new one */
	if (target->keyed)
		ereport(
			ERROR,
			(errcode(ERRCODE_T_R_SERIALIZATION_FAILURE),
			 errmsg(
				 "queue \"%s\" or its partition \"%s\" was dropped while messages with a dedup_key were being pushed",
				 name_to_cstring(target->buffered->queue->name), name_to_cstring(target->buffered->name)),
			 errhint("Try again.")));
	target->known.partition_id = 0;
	resolve_by_tables(target, &one, 1, preparing, false);
	if (target->known.partition_id == deleted)
		ereport(ERROR,
				(errcode(ERRCODE_DATA_CORRUPTED),
				 errmsg("partition \"%s\" of queue \"%s\" exists and is marked as deleted",
						name_to_cstring(target->buffered->name), name_to_cstring(target->buffered->queue->name))));
}

} // namespace queen
