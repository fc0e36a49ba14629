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

/* Take the jobs whose orders are in [from, to). A key that is refused costs one row. */
void
take_sections(Take *take, IndexScan *rows, int16 priority, int64 from, int64 to)
{
	const auto seek = [&](int64 order) {
		index_scan_start(rows, {take->queue->log_id, priority, {key_from, order}, {key_below, to}});
	};
	int vain = 0;

	for (seek(from); !is_done(take) && index_scan_next(rows);)
	{
		const int64 order = slot_int8(rows->slot, message_col_order);
		const int64 before = take->taken.count;
		RowOutcome outcome;

		with_row_context(take->per_row, [&] { outcome = take_row(take, rows->slot, rows->snapshot); });
		if (take->taken.count == before && ++vain == max_vain_rows)
			return look_again_at(take, take->now + side_line_retry);
		if (outcome == RowOutcome::refused)
			seek(order - order % orders_of_section + orders_of_section);
	}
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
	const MarkKey keyed = {take->messages.install_id, take->queue->log_id, priority, MarkedIndex::keyed};

	if (!rates_count_jobs(take->queue) || is_done(take) || marked_scan_peek(&keyed) == core::mark_nothing)
		return;
	/* the snapshot must see what this call has taken and lined up */
	message_table_flush(&take->messages);

	const int64 first =
		section_start(test_mode.is_on ? 0 : (int64) pg_prng_uint64_range(&pg_global_prng_state, 0, side_sections - 1));
	Snapshot snapshot = register_latest_snapshot();
	IndexScan rows;

	message_scan_open(&rows, &take->messages, MarkedIndex::ready, snapshot);
	take_sections(take, &rows, priority, first, section_start(side_sections));
	take_sections(take, &rows, priority, side_line_orders, first);
	index_scan_close(&rows);
	UnregisterSnapshot(snapshot);
	message_table_flush(&take->messages);
}

} // namespace queen
