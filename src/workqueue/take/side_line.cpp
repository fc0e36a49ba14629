/*
 * side_line.cpp: redeliveries that have become READY, and that rates do not count. See side_line.h.
 *
 * Raises. Locks: the rows that are taken, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take/side_line.h"

#include "server/memory/row_context.h"
#include "server/transactions/test_mode.h"
#include "workqueue/take/take_row.h"

namespace queen
{

namespace
{

/* A key's hash selects its section of the side line. */
constexpr int64 side_sections = INT64CONST(1) << 26;
constexpr int64 orders_of_section = INT64CONST(1) << 34;

/* A scan gives up after so many rows that it could not deliver, and a waiter tries again after this time. */
constexpr int max_vain_rows = 1000;
constexpr int64 side_line_retry = USECS_PER_SEC / 10;

int64
section_start(int64 section)
{
	return side_line_orders + section * orders_of_section;
}

/* Take the jobs whose orders are in [from, to), and return the first order that is left. A refused key costs one row. */
int64
take_sections(Take *take, MarkedScan *marked, IndexScan *rows, int64 from, int64 to)
{
	const auto seek = [&](int64 order) {
		index_scan_start(rows, {marked->key.log_id, marked->key.priority, {key_from, order}, {key_below, to}});
	};
	int64 left = core::mark_nothing;
	int vain = 0;

	if (from >= to)
		return left;
	for (seek(from); !is_done(take) && vain < max_vain_rows;)
	{
		if (!index_scan_next(rows))
			return left;

		const int64 order = slot_int8(rows->slot, message_col_order);
		const int64 before = take->taken.count;
		RowOutcome outcome;

		marked_scan_reached(marked);
		with_row_context(take->per_row, [&] { outcome = take_row(take, rows->slot, rows->snapshot); });
		from = order + 1;
		vain += take->taken.count == before;
		if (outcome != RowOutcome::gone)
			left = Min(left, order);
		if (outcome == RowOutcome::refused)
			seek(order - order % orders_of_section + orders_of_section);
	}
	if (vain == max_vain_rows)
		look_again_at(take, take->now + side_line_retry);
	return Min(left, from);
}

} // namespace

int64
side_line_draw_order(int64 key)
{
	return section_start(key % side_sections) + next_id(Sequence::message_orders) / orders_of_draw % orders_of_section;
}

void
side_line_take(Take *take, int16 priority)
{
	const MarkKey key = {take->messages.install_id, take->queue->log_id, priority, MarkedIndex::side_line};
	MarkedScan marked;
	IndexScan rows;

	if (!rates_count_jobs(take->queue) || is_done(take) || marked_scan_peek(&key) == core::mark_nothing)
		return;
	/* the snapshot must see what this call has taken and lined up */
	message_table_flush(&take->messages);
	marked_scan_begin(&marked, &key);

	const uint64 section = test_mode.is_on ? 0 : pg_prng_uint64_range(&pg_global_prng_state, 0, side_sections - 1);
	const int64 lowest = Max(marked.from, side_line_orders);
	const int64 first = Max(lowest, section_start((int64) section));
	Snapshot snapshot = register_latest_snapshot();

	message_scan_open(&rows, &take->messages, MarkedIndex::ready, snapshot);

	const int64 left_above = take_sections(take, &marked, &rows, first, core::mark_nothing);
	const int64 left_below = take_sections(take, &marked, &rows, lowest, first);

	index_scan_close(&rows);
	marked_scan_end(&marked, Min(left_above, left_below));
	UnregisterSnapshot(snapshot);
	message_table_flush(&take->messages);
}

} // namespace queen
