/*
 * key_rotation.cpp: the rotation of keys, from the ledger or else from the index. See key_rotation.h and README.md.
 *
 * Raises. Locks: the ledger's, briefly. Runs in backends.
 */
#include "workqueue/key_rotation.h"

#include "workqueue/keys.h"

namespace queen
{

namespace
{

using ledger::Lane;
using ledger::Ledger;
using ledger::no_key;
using ledger::Scope;

int
lane_of(const KeyRotation *rotation)
{
	return rotation->any.key.priority - priority_low;
}

/* Call visit(key, order) with the first message of each key after this one, until it returns false. */
template <typename Visit>
void
each_key(KeyRotation *rotation, int64 after, Visit visit)
{
	const MarkKey *of = &rotation->any.key;
	IndexScan scan;

	message_scan_open(&scan, rotation->messages, MarkedIndex::keyed, nullptr);
	while (index_scan_first(&scan, {of->log_id, of->priority, {key_above, after}}))
	{
		after = slot_int8(scan.slot, message_col_key_hash);
		if (!visit(after, slot_int8(scan.slot, message_col_order)))
			break;
	}
	index_scan_close(&scan);
}

int64
key_after(KeyRotation *rotation, int64 after)
{
	int64 found = no_key;

	each_key(rotation, after, [&](int64 key, int64) {
		found = key;
		return false;
	});
	return found;
}

/* Tell the ledger all keys. Other sessions use the index meanwhile, unless it knew them before. */
void
walk(KeyRotation *rotation)
{
	const ledger::ScopeId &id = rotation->admission->scope;
	const int lane = lane_of(rotation);
	int64 began = 0;

	enter_scope(id, [&](Ledger &data, Scope &scope, ledger::Now) { began = ledger::walk_begin(data, scope, lane); });
	if (began == 0)
		return;
	each_key(rotation, no_key, [&](int64 key, int64 order) {
		bool kept = false;

		find_scope(id, [&](Ledger &data, Scope &scope) { kept = ledger::tell(data, scope, lane, key, order); });
		return kept;
	});
	find_scope(id, [&](Ledger &, Scope &scope) { ledger::walk_end(scope, lane, began); });
	scan_mark_lower(&rotation->any.key, keyed_orders);
}

/* Without the ledger each session has its own cursor, which starts anywhere in case sessions are short. */
int64 &
local_cursor(const KeyRotation *rotation)
{
	static constinit struct
	{
		int64 log_id;
		int64 cursors[priority_count];
	} local[64] = {};
	auto &own = local[(uint64) rotation->any.key.log_id % lengthof(local)];

	if (own.log_id != rotation->any.key.log_id)
		for (int64 &cursor : own.cursors)
			cursor = (int64) (pg_prng_uint64(&pg_global_prng_state) >> 2);
	own.log_id = rotation->any.key.log_id;
	return own.cursors[lane_of(rotation)];
}

template <typename Visit>
void
with_cursor(const KeyRotation *rotation, Visit visit)
{
	bool shared = false;

	find_scope(rotation->admission->scope, [&](Ledger &, Scope &scope) {
		visit(scope.lanes[lane_of(rotation)].cursor);
		shared = true;
	});
	if (!shared)
		visit(local_cursor(rotation));
}

/* A lap visits every key, so it does not follow the cursor, which other sessions move. */
int64
position(const KeyRotation *rotation, int64 cursor)
{
	return rotation->lapping ? rotation->turn.key : cursor;
}

void
advance(const KeyRotation *rotation, int64 &cursor, int64 after)
{
	if (rotation->takes && cursor == after)
		cursor = rotation->turn.key;
}

void
next_by_ledger(KeyRotation *rotation)
{
	/* the ledger knows nothing of uncommitted keys, or of the turns that were taken by the index */
	Assert(!rotation->by_index);
	rotation->by_index = true;
	enter_scope(rotation->admission->scope, [&](Ledger &data, Scope &scope, ledger::Now) {
		Lane &lane = scope.lanes[lane_of(rotation)];
		const int64 after = position(rotation, lane.cursor);

		if (lane.state != Lane::complete)
			return;
		/* the limits have been turned off, so no load will come to say that */
		if (!rotation->admission->limited && !scope.lifted)
			ledger::lift_limits(data, scope);
		rotation->by_index = false;
		rotation->turn = ledger::next_turn(data, scope, lane_of(rotation), after, MyProcPid);
		rotation->no_keys =
			rotation->turn.key == no_key && rotation->turn.only && !ledger::has_keys(data, scope, lane_of(rotation));
		advance(rotation, lane.cursor, after);
	});
}

void
next_by_index(KeyRotation *rotation)
{
	int64 after = no_key;
	int64 key;

	if (rotation->visited.table == nullptr)
		rotation->visited.create("queen turns");
	with_cursor(rotation, [&](int64 cursor) { after = position(rotation, cursor); });
	key = key_after(rotation, after);
	rotation->no_keys = key == no_key && after == no_key;
	rotation->turn = {key, rotation->visited.enter(key)->left, 0, rotation->no_keys};
	with_cursor(rotation, [&](int64 &cursor) { advance(rotation, cursor, after); });
}

} // namespace

bool
key_rotation_open(KeyRotation *rotation, MessageTable *messages, const Admission *admission, int16 priority, bool takes)
{
	const MarkKey key = {messages->install_id, admission->scope.id, priority, MarkedIndex::keyed};
	Lane::State state = Lane::unknown;

	Assert(priority >= priority_low && priority <= priority_high);
	if (tables_are_of_1_0() || marked_scan_peek(&key) == core::mark_nothing)
		return false;
	*rotation = {messages, admission, {}, takes};
	marked_scan_begin(&rotation->any, &key);
	find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
		state = scope.lanes[lane_of(rotation)].state;
		if (admission->limited)
			ledger::unpark_released(data, scope, MyProcPid);
	});
	if (state == Lane::unknown || rotation->any.ticket.bottom)
	{
		/* a queue without keys needs no scope */
		if (state == Lane::unknown && key_after(rotation, no_key) == no_key)
		{
			marked_scan_end(&rotation->any, core::mark_nothing);
			return false;
		}
		walk(rotation);
		marked_scan_reached(&rotation->any);
	}
	rotation->by_index = !rotation->any.marked || scan_mark_has_inserted(&key);
	return true;
}

bool
key_rotation_next(KeyRotation *rotation)
{
	const auto distance = [&] { return (uint64) (rotation->turn.key - rotation->lap_start); };
	const uint64 before = distance();

	CHECK_FOR_INTERRUPTS();
	if (!rotation->by_index)
		next_by_ledger(rotation);
	if (rotation->by_index)
		next_by_index(rotation);
	return !rotation->lapping || distance() > before;
}

void
key_rotation_end(KeyRotation *rotation, bool delivered, int64 left)
{
	if (!rotation->lapping)
		rotation->lap_start = rotation->turn.key;
	rotation->lapping = !delivered;
	if (rotation->turn.key == no_key)
		return;
	if (rotation->by_index)
		rotation->visited.enter(rotation->turn.key)->left = left;
	else
		find_scope(rotation->admission->scope, [&](Ledger &data, Scope &scope) {
			ledger::end_turn(data, scope, lane_of(rotation), rotation->turn, left);
		});
}

void
key_rotation_close(KeyRotation *rotation, bool refused)
{
	/* the key keeps its turn; otherwise the same keys would meet the limit each time */
	if (refused && rotation->takes)
		with_cursor(rotation, [&](int64 &cursor) {
			if (cursor == rotation->turn.key)
				cursor = cursor == no_key ? last_key_hash : cursor - 1;
		});
	marked_scan_end(&rotation->any, rotation->no_keys ? core::mark_nothing : core::mark_bottom);
	rotation->visited.destroy();
}

} // namespace queen
