/*
 * key_rotation.cpp: the rotation of keys, from the ledger and the index. See key_rotation.h and README.md.
 *
 * Raises. Locks: a ledger's, briefly. Runs in backends.
 */
#include "workqueue/take/key_rotation.h"

#include "server/memory/local_cache.h"
#include "server/transactions/test_mode.h"
#include "workqueue/rows/key_marks.h"
#include "workqueue/rows/keys.h"

namespace queen
{

namespace
{

using ledger::Lane;
using ledger::Ledger;
using ledger::no_key;
using ledger::Scope;
using ledger::Turn;

static_assert(last_key_hash == ledger::last_key);

/* A lane that has had enough deliveries may look up so many keys in vain before it serves only the listed ones. */
constexpr int64 max_patience = 1000;

/* An audit visits this many keys, and the next one continues there. */
constexpr int audited_keys = 2000;

int
lane_of(const KeyRotation *rotation)
{
	return rotation->any.key.priority - priority_low;
}

/* Call visit(ledger, scope) if the ledger has the keys of this log, which a purge or an eviction can end at any time. */
template <typename Visit>
bool
with_keys(const KeyRotation *rotation, Visit visit)
{
	bool found = false;

	find_scope(rotation->admission->scope, [&](Ledger &data, Scope &scope) {
		found = scope.log_id == rotation->any.key.log_id;
		if (found)
			visit(data, scope);
	});
	return found;
}

/* The first key after this one and up to last, with a new snapshot. Its first message is in rotation->keys.slot. */
int64
key_after(KeyRotation *rotation, int64 after, int64 last = last_key_hash)
{
	const MarkKey *of = &rotation->any.key;
	Snapshot snapshot = register_latest_snapshot();
	IndexScan *scan = &rotation->keys;
	bool found;

	if (scan->slot == nullptr)
		message_scan_open(scan, rotation->messages, MarkedIndex::keyed, snapshot);
	index_scan_set_snapshot(scan, snapshot);
	found = index_scan_first(scan, {of->log_id, of->priority, {key_above, after}, {key_up_to, last}});
	UnregisterSnapshot(snapshot);
	return found ? slot_int8(scan->slot, message_col_key_hash) : no_key;
}

/* Look for messages that nobody has reported, such as one that a superuser had locked. */
void
audit(KeyRotation *rotation)
{
	const int lane = lane_of(rotation);
	int64 key = no_key;

	(void) with_keys(rotation, [&](Ledger &, Scope &scope) { key = scope.lanes[lane].audited; });
	for (int i = 0; i < audited_keys; i++)
	{
		key = key_after(rotation, key);

		const int64 order = key != no_key ? slot_int8(rotation->keys.slot, message_col_order) : 0;
		const bool kept = with_keys(rotation, [&](Ledger &data, Scope &scope) {
			scope.lanes[lane].audited = key;
			if (key != no_key)
				ledger::audit(data, scope, lane, key, order);
		});

		if (!kept || key == no_key)
			break;
	}
}

/* Without the ledger each session has its own cursor, which starts anywhere in case sessions are short. */
std::int64_t &
local_cursor(const KeyRotation *rotation)
{
	static constinit LocalCache<std::int64_t[priority_count], 64> cursors = {};
	const int64 log_id = rotation->any.key.log_id;

	if (cursors.find(log_id) == nullptr)
		for (std::int64_t &cursor : cursors.enter(log_id))
			cursor = (int64) (pg_prng_uint64(&pg_global_prng_state) >> 2);
	return cursors.enter(log_id)[lane_of(rotation)];
}

/* Each test begins with the first key. */
std::int64_t &
test_cursor(const KeyRotation *rotation)
{
	static constinit LocalCache<std::int64_t[priority_count], 64, uint32> cursors = {};

	return cursors.enter(rotation->any.key.log_id, test_mode.rollbacks)[lane_of(rotation)];
}

template <typename Visit>
void
with_cursor(const KeyRotation *rotation, Visit visit)
{
	if (test_mode.is_on)
		visit(test_cursor(rotation));
	else if (!with_keys(rotation, [&](Ledger &, Scope &scope) { visit(scope.lanes[lane_of(rotation)].cursor); }))
		visit(local_cursor(rotation));
}

/* A lap visits every key, so it does not follow the cursor, which other sessions move. */
int64
position(const KeyRotation *rotation, int64 cursor)
{
	return rotation->lapping ? rotation->turn.key : cursor;
}

/* Advance a search's cursor even if the caller takes nothing. */
void
advance(const KeyRotation *rotation, std::int64_t &cursor, int64 after, int64 key)
{
	if ((rotation->takes || rotation->searching) && cursor == after)
		cursor = key;
}

/* The turn of no_key comes last. */
bool
is_before(int64 key, int64 other)
{
	return key != no_key && (other == no_key || key < other);
}

/* The next key of those that only this session knows: they have retries, or messages that it has not committed. */
OwnKey
private_key_after(const KeyRotation *rotation, int64 after)
{
	const OwnKey own = own_key_after(&rotation->any.key, after);
	const Retry *retry = key_rotation_retries(rotation, after + 1);

	while (retry != rotation->retries.end() && !ItemPointerIsValid(&retry->tid))
		retry++;
	return retry != rotation->retries.end() && is_before(retry->key, own.key) ? OwnKey{retry->key, core::mark_nothing}
																			  : own;
}

/* Set the turn to the earlier of a shared key and the next private one. */
void
choose(KeyRotation *rotation, Turn turn, bool listed, OwnKey next)
{
	rotation->listed = listed && turn.key != no_key && !is_before(next.key, turn.key);
	if (is_before(next.key, turn.key))
		turn = {next.key, next.from, 0, turn.only && turn.key == no_key};
	else if (next.key == turn.key && turn.key != no_key)
		turn.from = Min(turn.from, next.from);
	rotation->turn = turn;
}

bool
has_patience(const KeyRotation *rotation)
{
	return rotation->vain < rotation->patience + rotation->delivered;
}

/* The walk's snapshot may be older than the messages that this transaction has added. */
bool
seek(KeyRotation *rotation, Turn *turn, int64 key, int64 from)
{
	KeyWalk *walk = &rotation->walk;

	if (walk->messages == nullptr || own_key_after(&rotation->any.key, no_key).key != no_key ||
		!key_walk_seek(walk, key, from, turn->tick))
		return false;
	turn->tick = walk->tick;
	return true;
}

int64
first_key_in_gap(KeyRotation *rotation, Turn *turn, int64 last)
{
	if (!seek(rotation, turn, turn->gap_first, core::mark_bottom))
		return key_after(rotation, turn->gap_first - 1, last);
	return key_walk_fetch(&rotation->walk, last) ? rotation->walk.key : no_key;
}

/* Look up the keys of gaps until one is found, or the turn of a known key has come. */
bool
search_gaps(KeyRotation *rotation, Turn *turn, int64 private_key)
{
	const int lane = lane_of(rotation);

	while (turn->gap_first != no_key && !is_before(private_key, turn->gap_first))
	{
		const int64 last = is_before(private_key, turn->gap_last) ? private_key : turn->gap_last;
		const int64 found = first_key_in_gap(rotation, turn, last);
		const bool kept = with_keys(rotation, [&](Ledger &data, Scope &scope) {
			const Turn closed = ledger::close_gap(data, scope, lane, *turn, found != no_key ? found : last, found);

			rotation->looked_up = found != no_key;
			rotation->new_entry = found != no_key && found != turn->key;
			if (found != no_key)
				*turn = closed;
			else if (last == turn->key)
				turn->gap_first = no_key;
			else
				*turn = ledger::next_turn(data, scope, lane, last);
		});

		if (!kept)
			return false;
	}
	return true;
}

/* Returns false if the ledger cannot tell. */
bool
next_by_ledger(KeyRotation *rotation)
{
	const int lane = lane_of(rotation);
	/* they are looked up without the lock, so the cursor is advanced later if there are any */
	const bool has_private = private_key_after(rotation, no_key).key != no_key;
	bool advanced = false;
	int64 after = no_key;
	OwnKey next = {};
	Turn turn = {};

	if (!with_keys(rotation, [&](Ledger &data, Scope &scope) {
			after = position(rotation, scope.lanes[lane].cursor);
			turn = ledger::next_turn(data, scope, lane, after);
			rotation->no_keys = turn.key == no_key && turn.only && !ledger::has_keys(data, scope, lane);
			if (turn.gap_first != no_key && !has_patience(rotation))
			{
				rotation->skipped = true;
				turn.gap_first = no_key;
			}
			advanced = !has_private && turn.gap_first == no_key;
			if (advanced)
				advance(rotation, scope.lanes[lane].cursor, after, turn.key);
		}))
		return false;
	if (has_private)
		next = private_key_after(rotation, after);
	if (!search_gaps(rotation, &turn, next.key))
		return false;
	choose(rotation, turn, true, next);
	if (!advanced)
		with_cursor(rotation, [&](std::int64_t &cursor) { advance(rotation, cursor, after, rotation->turn.key); });
	return true;
}

void
next_by_index(KeyRotation *rotation)
{
	int64 after = no_key;
	int64 key = no_key;

	if (rotation->visited.table == nullptr)
		rotation->visited.create("queen turns");
	with_cursor(rotation, [&](int64 cursor) { after = position(rotation, cursor); });
	if (rotation->has_keys)
		key = key_after(rotation, after);
	rotation->no_keys = key == no_key && after == no_key;
	choose(rotation, {key, rotation->visited.enter(key)->left, 0, rotation->no_keys || !rotation->has_keys}, false,
		   private_key_after(rotation, after));
	with_cursor(rotation, [&](std::int64_t &cursor) { advance(rotation, cursor, after, rotation->turn.key); });
}

/* Returns false if there is no room for the queue. */
bool
enter_ledger(KeyRotation *rotation)
{
	const Admission *admission = rotation->admission;
	bool entered = false;

	if (!admission->limited)
		ledger_sweep();
	enter_scope(admission->scope, [&](Ledger &data, Scope &scope, ledger::Now) {
		ledger::use_log(data, scope, rotation->any.key.log_id);
		/* the limits have been turned off, so no load will come to say that */
		if (!admission->limited)
			ledger::wake_all(data, scope);
		if (!rotation->searching)
			rotation->patience = max_patience - scope.lanes[lane_of(rotation)].impatience;
		entered = true;
	});
	return entered;
}

} // namespace

void
key_rotation_open(KeyRotation *rotation, MessageTable *messages, Admission *admission, int16 priority, bool takes,
				  int64 patience)
{
	const MarkKey key = {messages->install_id, admission->log_id, priority, MarkedIndex::keyed};

	Assert(priority >= priority_low && priority <= priority_high);
	*rotation = {messages, admission, {key}, false, takes};
	rotation->searching = patience > 0;
	rotation->patience = patience;
	rotation->by_index = true;
	if (marked_scan_peek(&key) == core::mark_nothing)
		return;
	marked_scan_begin(&rotation->any, &key);
	/* a queue without keys needs no scope */
	if ((rotation->any.ticket.bottom || !rotation->any.marked) && key_after(rotation, no_key) == no_key)
		return marked_scan_end(&rotation->any, core::mark_nothing);
	rotation->has_keys = true;
	/* the ledger may have parked keys for their rates, which a test ignores */
	rotation->by_index =
		test_mode.is_on || !rotation->any.marked || scan_mark_has_lost_keys(&key) || !enter_ledger(rotation);
	if (rotation->any.ticket.bottom)
	{
		audit(rotation);
		scan_mark_lower(&key, keyed_orders);
	}
	marked_scan_reached(&rotation->any);
}

bool
key_rotation_next(KeyRotation *rotation)
{
	const auto distance = [&] { return (uint64) (rotation->turn.key - rotation->lap_start); };
	const uint64 before = distance();

	CHECK_FOR_INTERRUPTS();
	rotation->looked_up = rotation->new_entry = rotation->is_stale = false;
	/* the next search goes on where this one stops */
	if (rotation->searching && !has_patience(rotation))
	{
		rotation->skipped = true;
		return false;
	}
	/* sessions share their cursor even if the keys have only retries */
	if (!rotation->has_keys && rotation->visited.table == nullptr)
		(void) enter_ledger(rotation);
	rotation->by_index = rotation->by_index || !next_by_ledger(rotation);
	if (rotation->by_index)
		next_by_index(rotation);
	for (const int64 other : {no_key, rotation->turn.key})
		if (const int64 key = private_key_after(rotation, other).key; key != no_key && key != rotation->turn.key)
			rotation->turn.only = false;
	return !rotation->lapping || distance() > before;
}

bool
key_rotation_walk(KeyRotation *rotation)
{
	/* an entry that is newer than the ticket would keep its mark, and its place in a crowded ledger */
	if (!rotation->listed || rotation->new_entry)
		return false;
	/* a turn that may fill the call needs a scan, which moves the mark for other sessions as it goes */
	return !rotation->turn.only && seek(rotation, &rotation->turn, rotation->turn.key, rotation->turn.from);
}

Retry *
key_rotation_retries(const KeyRotation *rotation, int64 key)
{
	return std::ranges::lower_bound(rotation->retries.begin(), rotation->retries.end(), key, {}, &Retry::key);
}

bool
key_rotation_is_stale(KeyRotation *rotation, int64 order)
{
	if (rotation->listed)
		(void) with_keys(rotation, [&](Ledger &data, Scope &scope) {
			rotation->is_stale = ledger::is_turn_stale(data, scope, lane_of(rotation), rotation->turn, order);
		});
	return rotation->is_stale;
}

void
key_rotation_end(KeyRotation *rotation, bool delivered, int64 left, bool refused)
{
	const Turn &turn = rotation->turn;

	if (!rotation->lapping)
		rotation->lap_start = turn.key;
	rotation->lapping = !delivered && !rotation->is_stale;
	rotation->delivered += delivered;
	rotation->vain += rotation->looked_up && refused && !delivered;
	if (turn.key == no_key || turn.from == core::mark_nothing)
		return;
	own_key_raise(&rotation->any.key, turn.key, left);
	if (rotation->by_index)
		rotation->visited.enter(turn.key)->left = left;
	if (rotation->listed)
		(void) with_keys(rotation, [&](Ledger &data, Scope &scope) {
			if (refused && left != core::mark_nothing)
				ledger::park(data, scope, lane_of(rotation), rotation->admission->asker, turn.key, ledger_now());
			ledger::end_turn(data, scope, lane_of(rotation), turn, left);
		});
}

void
key_rotation_close(KeyRotation *rotation, bool refused)
{
	const int64 change = rotation->searching ? -rotation->delivered : rotation->vain - rotation->delivered;

	/* the key keeps its turn; otherwise the same keys would meet the limit each time */
	if (refused && rotation->takes)
		with_cursor(rotation, [&](std::int64_t &cursor) {
			if (cursor == rotation->turn.key)
				cursor = cursor == no_key ? last_key_hash : cursor - 1;
		});
	if (!rotation->by_index && (change > 0 || rotation->searching || rotation->patience < max_patience))
		(void) with_keys(rotation, [&](Ledger &, Scope &scope) {
			std::int64_t &impatience = scope.lanes[lane_of(rotation)].impatience;

			impatience = std::clamp<int64>(impatience + change, 0, max_patience);
		});
	if (rotation->has_keys)
		marked_scan_end(&rotation->any, rotation->no_keys ? core::mark_nothing : core::mark_bottom);
	if (rotation->keys.slot != nullptr)
		index_scan_close(&rotation->keys);
	key_walk_close(&rotation->walk);
	rotation->visited.destroy();
}

} // namespace queen
