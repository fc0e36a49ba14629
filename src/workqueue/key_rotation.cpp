/*
 * key_rotation.cpp: the rotation of keys, from the ledger or else from the index. See turns.h and README.md.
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
lane_of(const Turns *turns)
{
	return turns->any.key.priority - priority_low;
}

/* Call visit(key, order) with the first message of each key after this one, until it returns false. */
template <typename Visit>
void
each_key(Turns *turns, int64 after, Visit visit)
{
	const MarkKey *of = &turns->any.key;
	IndexScan scan;

	message_scan_open(&scan, turns->messages, MarkedIndex::keyed, nullptr);
	while (index_scan_first(&scan, {of->log_id, of->priority, {key_above, after}}))
	{
		after = slot_int8(scan.slot, message_col_key_hash);
		if (!visit(after, slot_int8(scan.slot, message_col_order)))
			break;
	}
	index_scan_close(&scan);
}

int64
key_after(Turns *turns, int64 after)
{
	int64 found = no_key;

	each_key(turns, after, [&](int64 key, int64) {
		found = key;
		return false;
	});
	return found;
}

/* Tell the ledger all keys. Other sessions use the index meanwhile, unless it knew them before. */
void
walk(Turns *turns)
{
	const ledger::ScopeId &id = turns->admission->scope;
	const int lane = lane_of(turns);
	int64 began = 0;

	enter_scope(id, [&](Ledger &data, Scope &scope, ledger::Now) { began = ledger::walk_begin(data, scope, lane); });
	if (began == 0)
		return;
	each_key(turns, no_key, [&](int64 key, int64 order) {
		bool kept = false;

		find_scope(id, [&](Ledger &data, Scope &scope) { kept = ledger::tell(data, scope, lane, key, order); });
		return kept;
	});
	find_scope(id, [&](Ledger &, Scope &scope) { ledger::walk_end(scope, lane, began); });
	claim_mark_lower(&turns->any.key, keyed_orders);
}

/* Without the ledger each session has its own cursor, which starts anywhere in case sessions are short. */
int64 &
local_cursor(const Turns *turns)
{
	static constinit struct
	{
		int64 log_id;
		int64 cursors[priority_count];
	} local[64] = {};
	auto &own = local[(uint64) turns->any.key.log_id % lengthof(local)];

	if (own.log_id != turns->any.key.log_id)
		for (int64 &cursor : own.cursors)
			cursor = (int64) (pg_prng_uint64(&pg_global_prng_state) >> 2);
	own.log_id = turns->any.key.log_id;
	return own.cursors[lane_of(turns)];
}

template <typename Visit>
void
with_cursor(const Turns *turns, Visit visit)
{
	bool shared = false;

	find_scope(turns->admission->scope, [&](Ledger &, Scope &scope) {
		visit(scope.lanes[lane_of(turns)].cursor);
		shared = true;
	});
	if (!shared)
		visit(local_cursor(turns));
}

/* A lap visits every key, so it does not follow the cursor, which other sessions move. */
int64
position(const Turns *turns, int64 cursor)
{
	return turns->lapping ? turns->turn.key : cursor;
}

void
advance(const Turns *turns, int64 &cursor, int64 after)
{
	if (turns->takes && cursor == after)
		cursor = turns->turn.key;
}

void
next_by_ledger(Turns *turns)
{
	turns->by_index = true;
	enter_scope(turns->admission->scope, [&](Ledger &data, Scope &scope, ledger::Now) {
		Lane &lane = scope.lanes[lane_of(turns)];
		const int64 after = position(turns, lane.cursor);

		if (lane.state != Lane::complete)
			return;
		/* the limits have been turned off, so no load will come to say that */
		if (!turns->admission->limited && !scope.lifted)
			ledger::lift_limits(data, scope);
		turns->by_index = false;
		turns->turn = ledger::next_turn(data, scope, lane_of(turns), after, MyProcPid);
		turns->no_keys =
			turns->turn.key == no_key && turns->turn.only && !ledger::has_keys(data, scope, lane_of(turns));
		advance(turns, lane.cursor, after);
	});
}

void
next_by_index(Turns *turns)
{
	int64 after = no_key;
	int64 key;

	if (turns->visited.table == nullptr)
		turns->visited.create("queen turns");
	with_cursor(turns, [&](int64 cursor) { after = position(turns, cursor); });
	key = key_after(turns, after);
	turns->no_keys = key == no_key && after == no_key;
	turns->turn = {key, turns->visited.enter(key)->left, 0, turns->no_keys};
	with_cursor(turns, [&](int64 &cursor) { advance(turns, cursor, after); });
}

} // namespace

bool
turns_open(Turns *turns, MessageTable *messages, const Admission *admission, int16 priority, bool takes)
{
	const MarkKey key = {messages->tables, admission->scope.id, priority, MarkedIndex::keyed};
	Lane::State state = Lane::unknown;

	if (tables_are_of_1_0() || marked_scan_peek(&key) == core::mark_nothing)
		return false;
	*turns = {messages, admission, {}, takes};
	marked_scan_begin(&turns->any, &key);
	find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
		state = scope.lanes[lane_of(turns)].state;
		if (admission->limited)
			ledger::unpark_released(data, scope, MyProcPid);
	});
	if (state == Lane::unknown || turns->any.ticket.bottom)
	{
		/* a queue without keys needs no scope */
		if (state == Lane::unknown && key_after(turns, no_key) == no_key)
		{
			marked_scan_end(&turns->any, core::mark_nothing);
			return false;
		}
		walk(turns);
		marked_scan_reached(&turns->any);
	}
	turns->by_index = !turns->any.marked || claim_has_inserted(&key);
	return true;
}

bool
turns_next(Turns *turns)
{
	const auto distance = [&] { return (uint64) (turns->turn.key - turns->lap_start); };
	const uint64 before = distance();

	CHECK_FOR_INTERRUPTS();
	if (!turns->by_index)
		next_by_ledger(turns);
	if (turns->by_index)
		next_by_index(turns);
	return !turns->lapping || distance() > before;
}

void
turns_end(Turns *turns, bool delivered, int64 left)
{
	if (!turns->lapping)
		turns->lap_start = turns->turn.key;
	turns->lapping = !delivered;
	if (turns->turn.key == no_key)
		return;
	if (turns->by_index)
		turns->visited.enter(turns->turn.key)->left = left;
	else
		find_scope(turns->admission->scope, [&](Ledger &data, Scope &scope) {
			ledger::end_turn(data, scope, lane_of(turns), turns->turn, left);
		});
}

void
turns_close(Turns *turns, bool refused)
{
	/* the key keeps its turn; otherwise the same keys would meet the limit each time */
	if (refused && turns->takes)
		with_cursor(turns, [&](int64 &cursor) {
			if (cursor == turns->turn.key)
				cursor = cursor == no_key ? last_key_hash : cursor - 1;
		});
	marked_scan_end(&turns->any, turns->no_keys ? core::mark_nothing : core::mark_bottom);
	turns->visited.destroy();
}

} // namespace queen
