/*
 * leases.cpp: finding and locking the cursor row that a lease token names. See leases.h.
 *
 * Raises. Locks: the cursor's row, waiting at most until the lease ends. Runs in backends.
 */
#include "log/pop/leases.h"

#include "hotlist/xact_notes.h"
#include "log/pop/window.h"
#include "log/segments/tail_cache.h"
#include "server/calls/errors.h"
#include "server/calls/uuids.h"
#include "server/settings.h"
#include "server/tables/era_batch.h"
#include "server/transactions/timed_wait.h"

namespace queen
{

namespace
{

/* For a well-formed token that was never issued, or belongs to another tenant. */
[[noreturn]] void
raise_unknown(const pg_uuid_t *lease)
{
	ereport(
		ERROR,
		(errcode(errcode_lease_lost), errmsg("lease %s is lost", uuid_text(lease)),
		 errdetail("No consumer group of this tenant has this lease. Its group may have been unsubscribed."),
		 errhint("Pass the lease column of the messages that queen.pop() returned, to the same database and tenant.")));
}

constexpr const char *taken_over = "The lease has expired, and another open transaction has locked its messages.";

/* The milliseconds until a time, or until the lease ends if that is sooner. */
int
time_left(const HeldLease *held, TimestampTz until)
{
	const TimestampTz end = Min(until, held->cursor.lease_until);
	const TimestampTz now = GetCurrentTimestamp();

	Assert(held->cursor.leased);
	return end > now ? (int) Min((end - now) / 1000, INT_MAX) : 0;
}

/* Wait for the holder of the cursor's row, without locking it. Returns false if there was no time left to wait. */
bool
await_holder(HeldLease *held, TimestampTz until)
{
	const auto lock = [](void *cursors) { (void) era_lock((EraHandle *) cursors, true); };
	const int left = time_left(held, until);

	if (left > 0)
		wait_and_release(left, lock, &held->cursors);
	return left > 0;
}

/* Only a hint: the row may have been changed or moved since, or its place reused. */
struct LeasePlace
{
	uint16 tag; /* of the lease's number */
	ItemPointerData tid;
};

constinit LeasePlace places[16384] = {};

/* The partitions of a call come in order, so their entries are in order, too. */
LeasePlace *
place_of(int64 partition_id, int64 group_id)
{
	return &places[((uint64) partition_id + murmurhash32((uint32) group_id)) % lengthof(places)];
}

/*
 * Unlike a search, a fetch by place does not prune the page, so cursors that are leased together would keep moving to
 * new pages. Clears the slot if it prunes, which needs the only pin.
 */
void
prune_if_full(HeldLease *held)
{
	const auto *row = (const BufferHeapTupleTableSlot *) held->placed;
	ItemPointerData tid = held->placed->tts_tid;

	/* without the page's lock this is an estimate, as in heap_page_prune_opt */
	if (!TTS_IS_BUFFERTUPLE(held->placed) ||
		PageGetHeapFreeSpace(BufferGetPage(row->buffer)) >= 2 * (Size) row->base.tuple->t_len)
		return;
	ExecClearTuple(held->placed);
	(void) table_index_fetch_tuple_check(held->cursors.state, &tid, held->snapshot, nullptr);
}

/* Lock the lease's cursor where this session has stored it, if it is still there and free. */
bool
lock_at_place(HeldLease *held, const core::Uuid &lease)
{
	const LeasePlace place = *place_of(held->partition_id, held->group.group_id);
	int64 keys[2];

	if (place.tag != (uint16) held->number ||
		!fetch_row_at(held->cursors.state, place.tid, held->snapshot, held->placed))
		return false;
	cursor_read_slot(held->placed, keys, &held->cursor);
	if (held->cursor.leased && held->cursor.lease == lease)
	{
		prune_if_full(held);
		if (era_lock_found(&held->cursors, place.tid, held->snapshot, held->placed))
		{
			/* pruning may have moved the row within its page */
			cursor_read(&held->cursors, &held->cursor);
			held->row = held->placed;
			return true;
		}
	}
	ExecClearTuple(held->placed);
	return false;
}

/* Release the row that was found last, and take the latest snapshot. */
void
start_over(HeldLease *held)
{
	if (held->is_open)
	{
		ExecClearTuple(held->placed);
		era_release_snapshot(&held->cursors);
		UnregisterSnapshot(held->snapshot);
	}
	else
	{
		era_open(&held->cursors, &cursor_table);
		held->placed = table_slot_create(held->cursors.state, nullptr);
		held->group = held->known_group != nullptr ? *held->known_group : GroupRow{.group_id = -1};
		held->is_open = true;
	}
	held->snapshot = register_latest_snapshot();
	CHECK_FOR_INTERRUPTS();
}

} // namespace

core::Uuid
lease_create(int64 partition_id, int64 group_id)
{
	core::LeaseToken token = {};
	core::Uuid lease;

	token.partition_id = (uint64) partition_id;
	token.group_id = (uint64) group_id;
	random_bytes(&token.nonce, sizeof(token.nonce));
	if (setting_node >= 0)
		token.nonce = token.nonce << 8 | (uint64) setting_node;
	if (!core::lease_token_pack(token, lease))
		ereport(ERROR,
				(errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED), errmsg("partition or consumer group id is too large")));
	return lease;
}

void
lease_note_place(uint64 number, const EraHandle *cursors)
{
	*place_of(cursors->keys[0], cursors->keys[1]) = {(uint16) number, cursors->writer.slot->tts_tid};
}

/* No index leads with the group, and a sequential scan is far cheaper than a seek for each partition. */
void
read_group_leases(LeaseSearch *search)
{
	table_each(Table::log_cursors, search->snapshot, [&](TupleTableSlot *slot) {
		int64 keys[2];
		Cursor cursor;

		cursor_read_slot(slot, keys, &cursor);
		if (keys[1] == search->group_id && cursor.leased)
			lease_found(search, slot, keys[0], ledger::no_key, cursor.lease_until);
	});
}

void
group_admission_open(Admission *admission, const QueueRow *queue, int64 group_id)
{
	admission_open(admission, queue, group_id, read_group_leases);
}

const pg_uuid_t *
lease_argument(FunctionCallInfo fcinfo, int argno)
{
	require_argument(fcinfo, argno, "lease");
	return PG_GETARG_UUID_P(argno);
}

void
raise_lost(const pg_uuid_t *lease, const char *detail)
{
	ereport(
		ERROR,
		(errcode(errcode_lease_lost), errmsg("lease %s is lost", uuid_text(lease)), errdetail("%s", detail),
		 errhint(
			 "Roll back the work on its messages; they are redelivered. For longer work, use a longer lease_time, or call queen.extend() in time.")));
}

void
raise_completed(const pg_uuid_t *lease)
{
	ereport(ERROR, (errcode(errcode_lease_lost), errmsg("lease %s has been completed", uuid_text(lease)),
					errhint("Its messages were acknowledged, became dead letters, or were deleted.")));
}

core::LeaseToken
lease_unpack(const pg_uuid_t *lease)
{
	core::LeaseToken token;

	if (!core::lease_token_unpack(uuid_from_datum(UUIDPGetDatum(lease)), token))
		raise_invalid(errmsg("%s is not a lease", uuid_text(lease)),
					  errhint("Pass the lease column of the messages that queen.pop() returned."));
	return token;
}

/*
 * Find the lease's cursor and call lock(), whose result is as that of era_lock. Starts over if the row has changed. With
 * may_lock, a row that is free may be locked without that call.
 */
template <typename Lock>
static LeaseState
find_lease(HeldLease *held, const pg_uuid_t *lease, const pg_uuid_t *tenant, bool may_lock, Lock lock)
{
	const core::Uuid uuid = uuid_from_datum(UUIDPGetDatum(lease));
	const core::LeaseToken token = lease_unpack(lease);
	Cursor *cursor = &held->cursor;

	held->partition_id = (int64) token.partition_id;
	held->number = token.nonce;
	held->lost = nullptr;
	start_over(held);
	if ((held->group.group_id != (int64) token.group_id && !group_find_by_id((int64) token.group_id, &held->group)) ||
		memcmp(&held->group.tenant, tenant != nullptr ? tenant : setting_tenant(), sizeof(pg_uuid_t)) != 0)
		return LeaseState::lost;
	if (may_lock && lock_at_place(held, uuid))
		return LeaseState::held;

	for (int tries = 0;; tries++)
	{
		const EraSeek found = era_seek(&held->cursors, {held->partition_id, held->group.group_id}, held->snapshot);

		if (found == EraSeek::found)
		{
			held->row = held->cursors.scan.slot;
			cursor_read(&held->cursors, cursor);
			if (!cursor->leased || !(cursor->lease == uuid))
			{
				if (cursor->has_last_lease && cursor->last_lease == uuid)
					return LeaseState::completed;
				held->lost = "Its messages were given back, or taken by another consumer after it expired, "
							 "or a seek moved the group.";
				return LeaseState::lost;
			}
			switch (lock())
			{
				case EraLock::ok:
					return LeaseState::held;
				case EraLock::locked:
					held->lost = taken_over;
					return LeaseState::locked;
				case EraLock::changed:
					break;
			}
		}
		else if (found != EraSeek::stale || tries > 10)
			return LeaseState::lost;
		/* the row was changed or created since the snapshot: try again */
		start_over(held);
	}
}

LeaseState
lease_open(HeldLease *held, const pg_uuid_t *lease)
{
	/* the row's holder may be extending or completing the lease, or taking it over */
	const LeaseState state = find_lease(held, lease, nullptr, true, [&] {
		EraLock result = era_lock(&held->cursors, false);
		const int left = result == EraLock::locked ? time_left(held, DT_NOEND) : 0;

		if (left > 0 && !run_with_timeout(left, true, [&] { result = era_lock(&held->cursors, true); }))
			raise_lost(lease, taken_over);
		return result;
	});

	if (held->lost != nullptr)
		raise_lost(lease, held->lost);
	if (state == LeaseState::lost)
		raise_unknown(lease);
	if (state == LeaseState::held && delivery_is_void(held->cursor.tag))
		raise_lost(lease, "It is from before a failover that may have lost commits.");
	return state;
}

LeaseState
lease_try(HeldLease *held, const pg_uuid_t *lease, TimestampTz until, const pg_uuid_t *tenant)
{
	return find_lease(held, lease, tenant, true, [&] {
		EraLock result = era_lock(&held->cursors, false);

		while (result == EraLock::locked && await_holder(held, until))
			result = era_lock(&held->cursors, false);
		return result;
	});
}

bool
lease_look(HeldLease *held, const pg_uuid_t *lease)
{
	return find_lease(held, lease, nullptr, false, [] { return EraLock::ok; }) == LeaseState::held;
}

bool
lease_await(const pg_uuid_t *lease, TimestampTz until, TimestampTz *at_risk)
{
	bool is_locked = false;
	HeldLease held;

	(void) find_lease(&held, lease, nullptr, false, [&] {
		TupleTableSlot *row = held.row;

		if (time_left(&held, DT_NOEND) == 0 || row_is_own(row))
			return EraLock::ok;
		is_locked = row_is_locked(row);
		if (is_locked)
			(void) await_holder(&held, until);
		else
			*at_risk = Min(*at_risk, held.cursor.lease_until);
		return EraLock::ok;
	});
	lease_close(&held);
	return is_locked;
}

void
lease_end_window(HeldLease *held)
{
	QueueRow queue;

	if (queue_find_by_id(held->group.queue_id, &queue))
		window_end(&queue, held->partition_id, &held->cursor);
}

void
lease_store(HeldLease *held)
{
	Assert(held->lost == nullptr);
	cursor_store(&held->cursors, &held->cursor);
	era_update(&held->cursors);
	if (!held->cursor.leased)
		admission_release(scope_id(own_install_id(), held->group.queue_id, held->group.group_id), held->partition_id);
}

void
lease_tell(const HeldLease *held, LeaseNews news)
{
	const int64 queue_id = held->group.queue_id;
	const int64 group_id = held->group.group_id;

	Assert(held->cursor.leased == (news >= LeaseNews::changed));
	switch (news)
	{
		case LeaseNews::acknowledged:
			xact_notes_acknowledged(own_install_id(), queue_id, group_id, held->partition_id, held->number);
			break;
		case LeaseNews::pending:
		case LeaseNews::shortened:
			xact_notes_pending(own_install_id(), queue_id, group_id, held->partition_id);
			break;
		case LeaseNews::changed:
			xact_notes_touched(own_install_id(), queue_id, group_id, held->partition_id);
			break;
	}
}

bool
lease_has_drained(const HeldLease *held)
{
	return tail_peek(own_install_id(), held->partition_id) - 1 == held->cursor.committed;
}

void
lease_close(HeldLease *held)
{
	if (!held->is_open)
		return;
	held->is_open = false;
	ExecDropSingleTupleTableSlot(held->placed);
	era_close(&held->cursors);
	UnregisterSnapshot(held->snapshot);
}

} // namespace queen
