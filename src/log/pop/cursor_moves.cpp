/*
 * cursor_moves.cpp: moving a group's cursors from outside the group. See cursor_moves.h.
 *
 * Raises. Waits for and locks cursors. Works at every isolation level.
 */
#include "log/pop/cursor_moves.h"

#include "hotlist/xact_notes.h"
#include "limits/admission.h"
#include "message/failed_deliveries.h"
#include "server/calls/errors.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

void
cursor_moves_open(CursorMoves *moves, FunctionCallInfo fcinfo, const char *hint_for_kind)
{
	const Name queue_name = queue_argument(fcinfo, Right::admin);
	const Name group_name = name_argument(fcinfo, 1, "consumer_group");

	queue_get_log(setting_tenant(), queue_name, hint_for_kind, &moves->queue);
	if (!group_find(moves->queue.queue_id, group_name, &moves->group))
		raise_unknown_group(moves->queue.name, group_name);
	cursor_moves_open(moves);
}

void
cursor_moves_open(CursorMoves *moves)
{
	xact_notes_set_changed();
	segment_table_open(&moves->segments);
	era_open(&moves->cursors, &cursor_table);
	log_positions_open(&moves->positions, &moves->segments, &moves->cursors);
}

void
cursor_moves_close(CursorMoves *moves)
{
	log_positions_close(&moves->positions);
	era_close(&moves->cursors);
	segment_table_close(&moves->segments);
}

bool
cursor_moves_lock(CursorMoves *moves, int64 partition_id, Cursor *cursor)
{
	EraHandle *cursors = &moves->cursors;

	for (;;)
	{
		Snapshot snapshot = register_latest_snapshot();
		EraSeek found = era_seek(cursors, {partition_id, moves->group.group_id}, snapshot);
		bool is_new = false;
		bool locked = false;

		CHECK_FOR_INTERRUPTS();
		*cursor = {};
		moves->is_own = found == EraSeek::found && row_is_own(cursors->scan.slot);
		if (found == EraSeek::absent)
			is_new = era_create(cursors);
		else if (found == EraSeek::found)
		{
			cursor_read(cursors, cursor);
			/* the row may have changed while we waited: then look again */
			locked = era_lock(cursors, true) == EraLock::ok;
			/* the text points into the row, which is released below */
			if (locked && cursor->last_error != nullptr)
				cursor->last_error = DatumGetTextPCopy(PointerGetDatum(cursor->last_error));
		}
		era_release_snapshot(cursors);
		UnregisterSnapshot(snapshot);
		if (is_new || locked)
			return is_new;
		if (found == EraSeek::running)
			era_wait_for_creator(cursors);
	}
}

void
cursor_moves_store(CursorMoves *moves, int64 partition_id, const Cursor *cursor, bool is_new)
{
	const int64 queue_id = moves->queue.queue_id;
	const int64 group_id = moves->group.group_id;

	Assert(!cursor->leased);
	cursor_store(&moves->cursors, cursor);
	if (is_new)
		era_insert_state(&moves->cursors);
	else
		era_update(&moves->cursors);
	admission_release(scope_id(own_install_id(), queue_id, group_id), partition_id);
	failed_delivery_forget(own_install_id(), partition_id, group_id);
	xact_notes_pending(own_install_id(), queue_id, group_id, partition_id);
}

} // namespace queen
