/*
 * rate_rows.cpp: rows of queen.recent_deliveries. See rate_rows.h.
 *
 * Raises, except in the participant. Locks: the table, and expired rows without waiting; a scope's LockClass::limits
 * while its worker runs. Runs in backends, the keeper and that worker, which waits a second at most.
 */
#include "limits/rate_rows.h"

#include "limits/admission.h"
#include "limits/overrides.h"
#include "server/memory/kept_array.h"
#include "server/processes/agenda.h"
#include "server/processes/clock_history.h"
#include "server/processes/one_shot_worker.h"
#include "server/tables/expired_rows.h"
#include "server/transactions/locks.h"

/* The function that the postmaster starts the worker with. */
extern "C"
{
extern PGDLLEXPORT void queen_rates_main(Datum arg);
}

namespace queen
{

namespace
{

using ledger::Ledger;
using ledger::Scope;
using ledger::StoredDelivery;

/* A copy that another transaction stores has the negated serial, since the original may be committed as well. */
enum Column : int
{
	col_queue_id,
	col_group_id,
	col_expires_at,
	col_serial,
	col_delivered_at,
	col_key_hash,
	col_messages,
	cols,
};

struct RowNote
{
	ledger::ScopeId scope;
	SubTransactionId sub;
	StoredDelivery row;
};

constinit KeptArray<RowNote, 16> row_notes = {};
constinit uint64 stores_seen = 0; /* of SharedLedger::stores_wanted, by the keeper */

void
rate_rows_ended(bool committed)
{
	for (uint32 i = 0; committed && i < row_notes.count; i++)
		find_scope(row_notes.items[i].scope,
				   [&](Ledger &data, Scope &scope) { ledger::stored(data, scope, row_notes.items[i].row); });
	kept_array_clear(&row_notes);
}

void
insert(const ledger::ScopeId &scope, const Deliveries &deliveries, int64 interval, bool copies)
{
	Relation table = open_table(Table::recent_deliveries, RowExclusiveLock);
	const bool nulls[cols] = {};
	const TimestampTz now = GetCurrentTimestamp();
	TableWriter writer;

	kept_array_reserve(&row_notes, (uint32) deliveries.count);
	for (const StoredDelivery &delivery : deliveries)
		row_notes.items[row_notes.count++] = {scope, GetCurrentSubTransactionId(), delivery};
	table_writer_open(&writer, table, cols, copies);
	for (const StoredDelivery &delivery : deliveries)
	{
		const Datum values[cols] = {Int64GetDatum(scope.queue_id),
									Int64GetDatum(scope.group_id),
									TimestampTzGetDatum(delivery.at + Max(interval, delivery.window)),
									Int64GetDatum(copies ? -delivery.serial : delivery.serial),
									TimestampTzGetDatum(delivery.at),
									Int64GetDatum(delivery.key),
									Int64GetDatum(delivery.messages)};

		CHECK_FOR_INTERRUPTS();
		if (!copies)
			table_writer_insert(&writer, values, nulls);
		/* another transaction is storing the same copy, and only its commit may free the entry */
		else if (delivery.at + interval > now && !table_writer_insert_unless_exists(&writer, values, nulls))
			row_notes.items[row_notes.count - (uint32) (deliveries.end() - &delivery)].row.messages = 0;
	}
	table_writer_close(&writer);
	table_close(table, NoLock);
	CommandCounterIncrement();
}

/* Also says for how long they count. */
Deliveries
list_unstored(const ledger::ScopeId &id, TimestampTz before, int64 *interval)
{
	Deliveries deliveries = {};
	int64 count = 0;

	find_scope(id, [&](Ledger &, Scope &scope) { count = scope.entries[ledger::use_unstored]; });
	if (count == 0)
		return deliveries;
	deliveries.reserve((int) count);
	find_scope(id, [&](Ledger &data, Scope &scope) {
		deliveries.count =
			(int) ledger::list_unstored(data, scope, {deliveries.items, (Size) count}, before, ledger_now());
		*interval = scope.limits.longest_interval_of_all();
	});
	return deliveries;
}

void
store_copies(const ledger::ScopeId &id, TimestampTz before)
{
	int64 interval = 0;
	const Deliveries deliveries = list_unstored(id, before, &interval);

	if (deliveries.count > 0)
		insert(id, deliveries, interval, true);
}

/* For all scopes, or those whose consumers wait for it. */
void
store_all_copies(bool only_wanted, TimestampTz before)
{
	const Oid install_id = own_install_id();
	LocalArray<ledger::ScopeId> found = {};

	found.reserve(1024);
	each_scope(MyDatabaseId, [&](Ledger &, const ledger::ScopeId &id, Scope &scope) {
		if (id.install_id != install_id || scope.entries[ledger::use_unstored] == 0 ||
			(only_wanted && !scope.store_wanted) || found.count == found.capacity)
			return;
		found.append(id);
		scope.store_wanted &= !only_wanted;
	});
	for (const ledger::ScopeId &id : found)
		store_copies(id, before);
}

int64
count_stored(const ledger::ScopeId &id)
{
	int64 count = 0;

	find_scope(id, [&](Ledger &, Scope &scope) { count = scope.stored; });
	return count;
}

/* Wait a few seconds at most, since the keeper may need a lock that we hold. */
void
ask_keeper(const ledger::ScopeId &id, int64 stored)
{
	constexpr long nap_ms = 2;
	constexpr int max_naps = 2500;

	find_scope(id, [](Ledger &, Scope &scope) { scope.store_wanted = true; });
	(void) pg_atomic_fetch_add_u64(&shared_ledger->stores_wanted, 1);
	agenda_request(WorkerKind::keeper);
	for (int i = 0; i < max_naps && agenda_is_served() && count_stored(id) == stored; i++)
	{
		(void) WaitLatch(nullptr, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, nap_ms, PG_WAIT_EXTENSION);
		CHECK_FOR_INTERRUPTS();
	}
}

/* Sort by serial, and keep the later of a row and its copies, which has the most messages. */
void
drop_copies(Deliveries *rows)
{
	const auto is_before = [](const StoredDelivery &a, const StoredDelivery &b) {
		return a.serial != b.serial ? a.serial < b.serial : a.messages > b.messages;
	};
	const auto is_same = [](const StoredDelivery &a, const StoredDelivery &b) { return a.serial == b.serial; };

	std::sort(rows->begin(), rows->end(), is_before);
	rows->count = (int) (std::unique(rows->begin(), rows->end(), is_same) - rows->begin());
}

} // namespace

const TransactionParticipant rate_rows_participant = {
	nullptr, nullptr, rate_rows_ended, nullptr, kept_array_sub_committed<row_notes>, kept_array_sub_aborted<row_notes>};

int64
rate_rows_draw_serials()
{
	return next_id(Sequence::message_orders);
}

void
rate_rows_insert(const ledger::ScopeId &scope, const Deliveries &deliveries, int64 interval)
{
	insert(scope, deliveries, interval, false);
}

bool
rate_rows_read(const ledger::ScopeId &scope, int64 key, TimestampTz after, Deliveries *deliveries, int64 most)
{
	IndexScan scan;
	bool all;

	if (key != ledger::no_key)
	{
		index_scan_open(&scan, Table::recent_deliveries, {col_queue_id + 1, col_key_hash + 1, col_delivered_at + 1},
						AccessShareLock, nullptr, false);
		index_scan_start(&scan, {scope.queue_id, key, {key_above, after}});
	}
	else
	{
		index_scan_open(&scan, Table::recent_deliveries,
						{col_queue_id + 1, col_group_id + 1, col_expires_at + 1, col_serial + 1}, AccessShareLock);
		index_scan_start(&scan, {scope.queue_id, scope.group_id, {key_above, after}});
	}
	while (deliveries->count <= most && index_scan_next(&scan))
	{
		const StoredDelivery row = {slot_int8(scan.slot, col_key_hash), std::abs(slot_int8(scan.slot, col_serial)),
									slot_int8(scan.slot, col_messages), slot_int8(scan.slot, col_delivered_at)};

		if (row.at > after && (key == ledger::no_key || row.key == key))
			deliveries->append(row);
	}
	all = deliveries->count <= most;
	index_scan_close(&scan);
	drop_copies(deliveries);
	return all;
}

bool
rate_rows_store_unstored(const ledger::ScopeId &scope)
{
	const LOCKTAG tag = admission_lock_tag(scope);
	const int64 before = count_stored(scope);

	static_assert(sizeof(scope) <= one_shot_request_size);
	/* concurrent consumers need only one worker */
	lock_wait(tag, ExclusiveLock);
	if (count_stored(scope) == before &&
		!one_shot_run("queen rates", "queen: storing recent deliveries", "queen_rates_main", &scope, sizeof(scope)))
		ask_keeper(scope, before);
	lock_release(tag, ExclusiveLock);
	if (count_stored(scope) != before)
		return true;
	/* at least our commit will make room */
	store_copies(scope, DT_NOEND);
	return false;
}

bool
rate_rows_store_is_wanted()
{
	return shared_ledger != nullptr && pg_atomic_read_u64(&shared_ledger->stores_wanted) != stores_seen;
}

void
rate_rows_store_wanted()
{
	if (!rate_rows_store_is_wanted())
		return;
	stores_seen = pg_atomic_read_u64(&shared_ledger->stores_wanted);
	store_all_copies(true, DT_NOEND);
}

void
rate_rows_inherit(int64 queue_id, int64 from_group, int64 to_group)
{
	const ledger::ScopeId from = scope_id(own_install_id(), queue_id, from_group);
	int64 interval = 0;
	QueueRow queue;

	if (!queue_find_by_id(queue_id, &queue) || !limits_of(&queue).count_rates())
		return;

	/* these first, since a commit moves them to the table */
	Deliveries deliveries = list_unstored(from, DT_NOEND, &interval);

	interval = limits_of(&queue).longest_interval();
	(void) rate_rows_read(from, ledger::no_key, GetCurrentTimestamp() - interval, &deliveries);
	insert(scope_id(from.install_id, queue_id, to_group), deliveries, interval, false);
}

bool
rate_rows_expire_step(BlockNumber *next)
{
	const TimestampTz now = GetCurrentTimestamp();
	int64 queue_id = 0;
	ledger::Limits limits = {};

	/* most transactions end within a second, and store their deliveries themselves */
	if (*next == 0)
		store_all_copies(false, now - USECS_PER_SEC);
	return sweep_step(Table::recent_deliveries, next, [&](TupleTableSlot *slot) {
		const TimestampTz delivered_at = slot_int8(slot, col_delivered_at);
		const auto is_over = [&](int64 interval) { return has_outlived(delivered_at, interval, now); };
		QueueRow queue;

		if (!is_over(slot_int8(slot, col_expires_at) - delivered_at))
			return false;
		/* the interval may have been lengthened */
		if (slot_int8(slot, col_queue_id) != queue_id)
		{
			queue_id = slot_int8(slot, col_queue_id);
			limits = queue_find_by_id(queue_id, &queue) ? limits_of(&queue) : ledger::Limits{};
		}

		if (!is_over(limits.longest_interval()) || is_over(limits.longest_interval_of_all()))
			return is_over(limits.longest_interval());

		const ledger::Limit limit =
			ledger::with_override(limits.per_key, override_find(queue_id, slot_int8(slot, col_key_hash)));

		return limit.rate == 0 || is_over(limit.interval);
	});
}

} // namespace queen

void
queen_rates_main(Datum arg)
{
	using namespace queen;
	ledger::ScopeId scope;

	memcpy(&scope, one_shot_begin(), sizeof(scope));
	/* the extension may not be committed yet */
	if (OidIsValid(get_extension_oid("queen", true)) && own_install_id() == scope.install_id)
		store_copies(scope, DT_NOEND);
	one_shot_end();
}
