/*
 * claim_tables.cpp: what a pop keeps open over its candidates. See claim.h.
 *
 * Raises. Locks: the tables that it opens. Runs in backends.
 */
#include "log/pop/claim.h"

namespace queen
{

void
claim_tables_open(ClaimTables *tables)
{
	tables->context = CurrentMemoryContext;
	tables->damage = {};
	tables->reader_open = false;
	tables->positions_open = false;
	tables->partitions_open = false;
	segment_table_open(&tables->segments);
	era_open(&tables->cursors, &cursor_table);
}

void
claim_tables_close(ClaimTables *tables)
{
	if (tables->reader_open)
		log_reader_close(&tables->reader);
	if (tables->positions_open)
		log_positions_close(&tables->positions);
	if (tables->partitions_open)
		partition_table_close(&tables->partitions);
	era_close(&tables->cursors);
	segment_table_close(&tables->segments);
}

void
claim_tables_note_damage(ClaimTables *tables, const SegmentFrames *frames)
{
	MemoryContext caller;

	if (tables->damage.trouble != nullptr || frames->trouble == nullptr)
		return;
	caller = MemoryContextSwitchTo(tables->context);
	tables->damage = *frames;
	tables->damage.queue = pstrdup(frames->queue);
	tables->damage.partition = pstrdup(frames->partition);
	tables->damage.trouble = pstrdup(frames->trouble);
	MemoryContextSwitchTo(caller);
}

} // namespace queen
