/*
 * side_line.cpp: redeliveries that have become READY, and that rates do not count. See side_line.h.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction; a ledger's, briefly.
 * Runs in backends.
 */
#include "workqueue/take/side_line.h"

#include "server/memory/row_context.h"
#include "workqueue/take/fairness.h"

namespace queen
{

namespace
{

/* The high bits of a key's hash select its section, so that sections are in the order of the ledger's keys. */
constexpr int64 side_sections = INT64CONST(1) << 26;
constexpr int64 keys_of_section = ledger::last_key / side_sections;
constexpr int64 orders_of_section = INT64CONST(1) << 34;

/* A call gives up after so many rows that it could not deliver; side_line_search, until it has a job, after more. */
constexpr int max_vain_rows = 100;
constexpr int max_searched_rows = 100000;

int64
section_start(int64 section)
{
	return side_line_orders + section * orders_of_section;
}

int64
section_of_key(int64 key)
{
	return section_start((key - 1) / keys_of_section);
}

MarkKey
side_mark(const Take *take, int16 priority)
{
	return {take->messages.install_id, take->queue->log_id, priority, MarkedIndex::side_line};
}

/* Returns false if the mark shows that the side line is empty. Otherwise scan_close must follow. */
bool
scan_open(Take *take, int16 priority, MarkedScan *marked, IndexScan *rows)
{
	const MarkKey key = side_mark(take, priority);

	if (marked_scan_peek(&key) == core::mark_nothing)
		return false;
	/* the snapshot must see what this call has taken and lined up */
	message_table_flush(&take->messages);
	marked_scan_begin(marked, &key);
	marked->from = Max(marked->from, side_line_orders);
	message_scan_open(rows, &take->messages, MarkedIndex::ready, nullptr);
	return true;
}

void
scan_close(const MarkedScan *marked, IndexScan *rows, int64 left)
{
	index_scan_close(rows);
	marked_scan_end(marked, left);
}

RowOutcome
take_current(Take *take, const IndexScan *rows)
{
	RowOutcome outcome;

	with_row_context(take->per_row, [&] { outcome = take_row(take, rows->slot, rows->snapshot); });
	return outcome;
}

bool
may_have_keys_at_rate(const Admission *admission, const ledger::Ledger &data, const ledger::Scope &scope)
{
	return (admission->limits.per_key.rate > 0 || admission->limits.overrides.rate) &&
		   ledger::next_due_key(data, scope) != ledger::never;
}

/* Otherwise each key whose jobs can be delivered has a turn. */
bool
rates_prevent_turns(const Take *take)
{
	bool prevent = take->past_rate;

	if (!prevent && take->admission.limits.count_rates() && !take->admission.asker.ignores_rates)
		find_scope(take->admission.scope, [&](ledger::Ledger &data, ledger::Scope &scope) {
			prevent = may_have_keys_at_rate(&take->admission, data, scope);
		});
	return prevent;
}

/*
 * The key has refused a job. Park it, and return the section of the next key that is not parked, or only for its rate.
 * Returns mark_bottom if the ledger may not know all rows.
 */
int64
park_and_skip(const Take *take, const MarkedScan *marked, int64 key)
{
	const int lane = marked->key.priority - priority_low;
	ledger::Asker asker = take->admission.asker;
	int64 order = core::mark_bottom;

	asker.ignores_rates = true;
	if (!marked_scan_follows_mark(marked))
		return order;
	find_scope(take->admission.scope, [&](ledger::Ledger &data, ledger::Scope &scope) {
		if (scope.log_id != marked->key.log_id)
			return;
		ledger::park(data, scope, lane, asker, key, ledger_now());

		const ledger::Turn turn = ledger::next_turn(data, scope, lane, key);
		const bool has_timed = may_have_keys_at_rate(&take->admission, data, scope);
		const int64 timed = has_timed ? ledger::timed_key_after(data, scope, key) : ledger::no_key;

		order = core::mark_nothing;
		for (const int64 next : {(int64) turn.gap_first, (int64) turn.key, timed})
			if (next != ledger::no_key)
				order = Min(order, section_of_key(next));
	});
	return order;
}

/* Take the jobs whose orders are in [from, to), and return the first order that is left. A refused key costs one row. */
int64
take_sections(Take *take, MarkedScan *marked, IndexScan *rows, int64 from, int64 to, int max_vain)
{
	const auto seek = [&](int64 order) {
		index_scan_start(rows, {marked->key.log_id, marked->key.priority, {key_from, order}, {key_below, to}});
	};
	int64 left = core::mark_nothing;

	if (from >= to)
		return left;
	for (seek(from); !is_done(take) && take->side_vain < (take->taken.count > 0 ? max_vain_rows : max_vain);)
	{
		if (!index_scan_next(rows))
			return left;

		const int64 order = slot_int8(rows->slot, message_col_order);
		const int64 key = slot_int8(rows->slot, message_col_key_hash);
		const int64 before = take->taken.count;

		marked_scan_reached(marked);

		const RowOutcome outcome = take_current(take, rows);

		from = order + 1;
		if (take->taken.count == before)
			take->side_vain++;
		else if (before == 0)
			take->side_vain = 0;
		if (outcome != RowOutcome::gone)
			left = Min(left, order);
		if (outcome == RowOutcome::refused)
			seek(std::max(park_and_skip(take, marked, key), side_line_next_section(order)));
	}
	return Min(left, from);
}

/* One lap, from a random key on. */
void
take_lap(Take *take, int16 priority, int max_vain)
{
	MarkedScan marked;
	IndexScan rows;

	if (is_done(take) || take->side_vain >= max_vain || !scan_open(take, priority, &marked, &rows))
		return;

	const uint64 section = pg_prng_uint64_range(&pg_global_prng_state, 0, side_sections - 1);
	const int64 first = Max(marked.from, section_start((int64) section));
	const int64 left_above = take_sections(take, &marked, &rows, first, core::mark_nothing, max_vain);
	const int64 left_below = take_sections(take, &marked, &rows, marked.from, first, max_vain);

	scan_close(&marked, &rows, Min(left_above, left_below));
	message_table_flush(&take->messages);
}

} // namespace

int64
side_line_draw_order(int64 key)
{
	return section_of_key(key) + next_id(Sequence::message_orders) / orders_of_draw % orders_of_section;
}

int64
side_line_next_section(int64 order)
{
	return order - order % orders_of_section + orders_of_section;
}

/* It does not ask for the option, since jobs may be left from when that was on. */
void
side_turns_begin(Take *take, SideTurns *side, int16 priority)
{
	MarkedScan marked;
	IndexScan rows;

	*side = {{}, priority};
	if (is_done(take) || !scan_open(take, priority, &marked, &rows))
		return;

	const bool found = index_scan_first(&rows, {marked.key.log_id, priority, {key_from, marked.from}});

	scan_close(&marked, &rows, found ? slot_int8(rows.slot, message_col_order) : core::mark_nothing);
	if (found)
		side->sections.create("queen side line");
}

void
side_turns_end(SideTurns *side)
{
	side->sections.destroy();
}

void
side_turns_take(Take *take, SideTurns *side, int64 key, int64 most, bool all)
{
	if (side->sections.table == nullptr || key == ledger::no_key)
		return;

	int64 &from = side->sections.enter(key)->from;
	IndexScan rows;
	MessageRow row;

	if (from == core::mark_nothing)
		return;
	message_scan_open(&rows, &take->messages, MarkedIndex::keyed, nullptr);
	index_scan_start(&rows, {take->queue->log_id, side->priority, key, {key_from, from}});
	while (!is_done(take) && take->taken.count < most)
	{
		if (!index_scan_next(&rows))
		{
			from = core::mark_nothing;
			break;
		}
		message_row_read(rows.slot, &row);
		if ((!all && !goes_first_in_turn(&row)) || take_current(take, &rows) != RowOutcome::gone)
			break;
		from = row.order + 1;
	}
	index_scan_close(&rows);
}

void
side_line_take(Take *take, int16 priority)
{
	const MarkKey key = side_mark(take, priority);

	if (rates_count_jobs(take->queue) && marked_scan_peek(&key) != core::mark_nothing && rates_prevent_turns(take))
		take_lap(take, priority, max_vain_rows);
}

void
side_line_search(Take *take)
{
	if (take->taken.count > 0 || take->side_vain < max_vain_rows)
		return;
	for (int16 priority = priority_high; priority >= priority_low && take->taken.count == 0; priority--)
		take_lap(take, priority, max_searched_rows);
	if (take->side_vain == max_searched_rows)
		look_again_at(take, take->now);
}

} // namespace queen
