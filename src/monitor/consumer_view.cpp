/*
 * consumer_view.cpp: the rows of pg_stat_queen_consumers: the sessions of queue/consumers.h, and the leases they hold.
 *
 * Reads the cursors of all groups, and the messages in flight of all work queues; or only those of one queue.
 *
 * Raises. Locks: AccessShareLock on tables; those of queue/consumers.cpp. Runs in backends; a standby has no rows.
 */
#include "log/catalog/groups.h"
#include "log/segments/cursors.h"
#include "monitor/few_cursors.h"
#include "queue/consumers.h"
#include "server/calls/result_rows.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "workqueue/counts/in_flight_scan.h"
#include "workqueue/counts/shard_rows.h"
#include "workqueue/rows/receipts.h"

namespace queen
{

namespace
{

/* In place of a pid, for the leases that no session of the view holds. */
constexpr int64 holder_disconnected = -1;
constexpr int64 holder_unknown = -2;

struct HolderKey
{
	int64 queue_id;
	int64 group_id;
	int64 pid;
};

/* A row of the view. */
struct Holder
{
	HolderKey key;
	const ConsumerEntry *entry; /* null: no session */
	Holder *next;				/* session of the same queue */
	int64 leased;
	TimestampTz leased_since = DT_NOEND; /* known in work queues only */
};

struct ConsumedQueue
{
	int64 queue_id;
	const char *name; /* null: not looked up yet, or gone */
	pg_uuid_t tenant;
	Holder *sessions;
};

struct ConsumedGroup
{
	int64 group_id;
	bool looked_up;
	int64 queue_id; /* 0: it is gone */
	const char *name;
};

struct LogLease
{
	uint64 key;
	int64 group_id;
	int64 messages;
	int32 pid; /* 0: no session remembers it */
};

struct BusyLog
{
	int64 log_id;
	int64 in_flight[priority_count];
};

struct ConsumerPass
{
	FunctionCallInfo fcinfo;
	Snapshot snapshot;
	TimestampTz now;
	int64 stranger; /* stands for a pid that has no entry */
	bool sees_details;
	const QueueRow *only; /* null: all queues */
	bool leases_unknown;  /* that queue has too many cursors to read */
	LocalHash<Holder, HolderKey> holders;
	LocalHash<ConsumedQueue> queues;
	LocalHash<ConsumedGroup> groups;
	LocalHash<LogLease, uint64> leases;
	LocalHash<BusyLog> logs;
};

/* Null if it has been dropped. */
const ConsumedQueue *
queue_of(ConsumerPass *pass, int64 queue_id)
{
	ConsumedQueue *queue = pass->queues.enter(queue_id);
	QueueRow row;

	if (queue->name == nullptr && queue_find_by_id(queue_id, &row))
	{
		queue->name = row.name;
		queue->tenant = row.tenant;
	}
	return queue->name != nullptr ? queue : nullptr;
}

const ConsumedGroup *
group_of(ConsumerPass *pass, int64 group_id)
{
	ConsumedGroup *group = pass->groups.enter(group_id);
	GroupRow row;

	if (!group->looked_up && group_find_by_id(group_id, &row))
		*group = {group_id, true, row.queue_id, row.name};
	group->looked_up = true;
	return group;
}

/* ---- work queues: a receipt has some bits of its consumer's pid ---- */

void
add_held_shard(ConsumerPass *pass, const ShardCounts *counts)
{
	if (counts->in_flight != 0 && counts->priority >= priority_low && counts->priority <= priority_high)
		pass->logs.enter(counts->log_id)->in_flight[counts->priority - priority_low] += counts->in_flight;
}

void
add_job(ConsumerPass *pass, const ConsumedQueue *queue, TupleTableSlot *slot)
{
	const pg_uuid_t *receipt = DatumGetUUIDP(slot_datum(slot, message_col_receipt));
	const TimestampTz delivered_at = slot_int8(slot, message_col_delivered_at);
	Holder *holder = queue->sessions;

	while (holder != nullptr &&
		   !(receipt_is_of(receipt, holder->entry->pid) && holder->entry->session_start <= delivered_at))
		holder = holder->next;
	if (holder == nullptr)
		holder = pass->holders.enter({queue->queue_id, 0, pass->stranger});
	holder->leased++;
	holder->leased_since = Min(holder->leased_since, delivered_at);
}

void
count_jobs(ConsumerPass *pass)
{
	MessageTable messages;
	IndexScan scan;

	if (pass->only == nullptr)
		shard_rows_each(pass->snapshot, std::bind_front(add_held_shard, pass));
	else if (pass->only->kind == QueueKind::work)
		std::ranges::fill(pass->logs.enter(pass->only->log_id)->in_flight, 1);
	message_table_open(&messages, AccessShareLock);
	in_flight_scan_open(&scan, messages.table, in_flight_leased, pass->snapshot);
	pass->logs.each([&](const BusyLog *log) {
		QueueRow row;

		if (!queue_find_by_log(log->log_id, &row))
			return;

		const ConsumedQueue *queue = pass->queues.enter(row.queue_id);

		for (int16 priority = priority_low; priority <= priority_high; priority++)
		{
			if (log->in_flight[priority - priority_low] == 0)
				continue;
			message_scan_start(&scan, MarkedIndex::in_flight, log->log_id, priority, pass->now + 1);
			while (index_scan_next(&scan))
				add_job(pass, queue, scan.slot);
		}
	});
	index_scan_close(&scan);
	message_table_close(&messages);
}

/* ---- log queues: a lease has no bits to spare, so each session remembers its last ones ---- */

void
add_held_cursor(ConsumerPass *pass, const Datum *values, const bool *nulls)
{
	core::LeaseToken token;
	int64 keys[2];
	Cursor cursor;

	cursor_read_columns(values, nulls, keys, &cursor);
	if (cursor.leased && cursor.lease_until > pass->now && core::lease_token_unpack(cursor.lease, token))
		*pass->leases.enter(consumer_lease_key(token.nonce)) = {consumer_lease_key(token.nonce), keys[1],
																cursor.batch_count};
}

void
name_holder(ConsumerPass *pass, uint64 key, int32 pid)
{
	if (LogLease *lease = pass->leases.find(key))
		lease->pid = pid;
}

void
count_leases(ConsumerPass *pass)
{
	LocalArray<CursorKey> keys = {};
	EraHandle cursors;

	era_open_to_read(&cursors, &cursor_table);
	if (pass->only == nullptr)
		era_each(&cursors, pass->snapshot, std::bind_front(add_held_cursor, pass));
	else if (pass->only->kind == QueueKind::log)
		pass->leases_unknown = !few_cursors_list(pass->only, pass->snapshot, &keys);
	for (const CursorKey &key : keys)
		if (era_seek(&cursors, {key.partition_id, key.group_id}, pass->snapshot) == EraSeek::found)
			add_held_cursor(pass, cursors.values, cursors.nulls);
	era_close(&cursors);
	if (hash_get_num_entries(pass->leases.table) > 0)
		consumers_each_lease(std::bind_front(name_holder, pass));
	pass->leases.each([&](const LogLease *lease) {
		const int64 queue_id = group_of(pass, lease->group_id)->queue_id;
		Holder *holder = pass->holders.find({queue_id, lease->group_id, lease->pid});

		if (holder == nullptr)
			holder =
				pass->holders.enter({queue_id, lease->group_id, lease->pid == 0 ? holder_unknown : pass->stranger});
		holder->leased += lease->messages;
	});
}

/* ---- rows ---- */

void
put_session(const ConsumerPass *pass, const pg_uuid_t *tenant, const char *queue, const char *group,
			const Holder &holder)
{
	const ConsumerEntry *entry = holder.entry;
	/* the snapshot shows this session's own uncommitted leases */
	const int64 held =
		entry->pid == MyProcPid ? Max(holder.leased, entry->uncommitted) : holder.leased + entry->uncommitted;
	const bool hidden = !pass->sees_details && !has_privs_of_role(GetUserId(), entry->role);
	const auto time_cell = [&](TimestampTz at) { return null_if(hidden || at == 0, at); };
	const char *state = "idle";
	TimestampTz since = 0;

	if (entry->waiting_since != 0)
	{
		state = "waiting";
		since = entry->waiting_since;
	}
	else if (held > 0 || (pass->leases_unknown && entry->last_take == entry->last_call))
	{
		state = "working";
		since = holder.leased_since != DT_NOEND ? holder.leased_since : entry->last_take;
	}
	put_row(pass->fcinfo,
			{tenant, queue, group, entry->pid, GetUserNameFromId(entry->role, true), entry->application_name,
			 null_if(hidden, state), time_cell(since), null_if(pass->leases_unknown, held), entry->taken,
			 time_cell(entry->last_take), time_cell(entry->last_call), time_cell(entry->first_call)});
}

void
put_holder(ConsumerPass *pass, const Holder *holder)
{
	const ConsumedQueue *queue = queue_of(pass, holder->key.queue_id);
	const ConsumedGroup *group = holder->key.group_id != 0 ? group_of(pass, holder->key.group_id) : nullptr;
	const char *group_name = group != nullptr ? group->name : nullptr;

	CHECK_FOR_INTERRUPTS();
	if (queue == nullptr || (group != nullptr && group->queue_id != queue->queue_id))
		return;
	if (holder->entry != nullptr)
		put_session(pass, &queue->tenant, queue->name, group_name, *holder);
	else
		put_row(pass->fcinfo, {&queue->tenant, queue->name, group_name, nullptr, nullptr, nullptr,
							   holder->key.pid == holder_unknown ? "unknown" : "disconnected",
							   null_if(holder->leased_since == DT_NOEND, holder->leased_since), holder->leased});
}

} // namespace

/* queen.stat_consumers(queue) returns setof record */
SQL_FUNCTION(queen_stat_consumers)
{
	ConsumerPass pass = {fcinfo};
	QueueRow only = {};

	if (has_argument(fcinfo, 0))
	{
		queue_get(setting_tenant(), queue_argument(fcinfo, Right::admin), &only);
		pass.only = &only;
	}
	InitMaterializedSRF(fcinfo, 0);
	/* lock before the snapshot, as the collector does */
	table_close(open_table(Table::messages, AccessShareLock), NoLock);
	/* before the entries, so that each lease finds its session */
	pass.snapshot = register_latest_snapshot();
	pass.now = GetCurrentTimestamp();

	const Consumers consumers = consumers_read(only.queue_id);

	pass.stranger = consumers.incomplete > 0 ? holder_unknown : holder_disconnected;
	pass.sees_details = !sees_all_statistics(fcinfo) || has_privs_of_role(GetUserId(), ROLE_PG_READ_ALL_STATS);
	pass.holders.create("queen holders");
	pass.queues.create("queen consumed queues");
	pass.groups.create("queen consumed groups");
	pass.leases.create("queen leases");
	pass.logs.create("queen busy logs");
	for (const ConsumerEntry &entry : consumers.entries)
	{
		ConsumedQueue *queue = pass.queues.enter(entry.queue_id);
		Holder *holder = pass.holders.enter({entry.queue_id, entry.group_id, entry.pid});

		/* an entry that moved while the chunks were copied may appear twice */
		if (holder->entry != nullptr)
			continue;
		holder->entry = &entry;
		holder->next = queue->sessions;
		queue->sessions = holder;
	}
	if (consumers.known)
	{
		count_jobs(&pass);
		count_leases(&pass);
	}
	UnregisterSnapshot(pass.snapshot);
	pass.holders.each([&](const Holder *holder) { put_holder(&pass, holder); });
	for (const MissingQueue &missing : consumers.missing)
	{
		QueueRow row;

		if (!queue_find(&missing.tenant, name_from_cstring(missing.name), &row))
			put_session(&pass, &missing.tenant, missing.name, nullptr, {{}, &missing.consumer});
	}
	return keep_visible_statistics(fcinfo);
}

} // namespace queen
