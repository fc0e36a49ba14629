/*
 * link_rows.cpp: rows of queen.job_links. See link_rows.h.
 *
 * Raises. Locks: the rows that are written, without waiting. Runs in backends and workers.
 */
#include "workqueue/steps/link_rows.h"

#include "server/calls/uuids.h"

namespace queen
{

namespace
{

struct LinkValues
{
	Datum values[link_cols];
	bool nulls[link_cols];
};

LinkValues
link_values_of(const JobLink &link)
{
	const auto text_of = [](const char *value) { return value != nullptr ? CStringGetTextDatum(value) : 0; };
	LinkValues row = {{Int64GetDatum(link.job.queue_id), uuid_to_datum(link.job.id), text_of(link.step),
					   uuid_to_datum(link.need.id), Int64GetDatum(link.need.queue_id),
					   TimestampTzGetDatum(link.dead_since), BoolGetDatum(link.is_strict), text_of(link.need_name),
					   text_of(link.need_end)}};

	row.nulls[link_col_dead_since] = link.dead_since == DT_NOEND;
	row.nulls[link_col_need_name] = link.need_name == nullptr;
	row.nulls[link_col_need_end] = link.need_end == nullptr;
	return row;
}

} // namespace

void
links_open_by_job(IndexScan *scan, LOCKMODE mode, Snapshot snapshot)
{
	index_scan_open(scan, Table::job_links,
					{link_col_queue_id + 1, link_col_job_id + 1, link_col_step + 1, link_col_need_id + 1}, mode,
					snapshot);
}

void
links_open_by_need(IndexScan *scan, LOCKMODE mode, Snapshot snapshot)
{
	index_scan_open(scan, Table::job_links, {link_col_need_queue_id + 1, link_col_need_id + 1, link_col_job_id + 1},
					mode, snapshot, false);
}

void
links_open_dead(IndexScan *scan, Snapshot snapshot)
{
	Relation table = open_table(Table::job_links, AccessShareLock);
	Relation index = open_partial_index(table, {link_col_queue_id + 1, link_col_job_id + 1},
										{.tests = {{link_col_dead_since + 1, IS_NOT_NULL}}}, AccessShareLock);

	index_scan_open_own(scan, table, index, AccessShareLock, snapshot);
	scan->own_table = true;
}

JobLink
link_read(TupleTableSlot *slot)
{
	slot_getallattrs(slot);
	return {{slot_int8(slot, link_col_queue_id), uuid_from_datum(slot_datum(slot, link_col_job_id))},
			slot_cstring(slot, link_col_step),
			{slot_int8(slot, link_col_need_queue_id), uuid_from_datum(slot_datum(slot, link_col_need_id))},
			DatumGetBool(slot_datum(slot, link_col_is_strict)),
			slot_cstring(slot, link_col_need_name),
			slot_cstring(slot, link_col_need_end),
			slot->tts_isnull[link_col_dead_since] ? DT_NOEND : slot_int8(slot, link_col_dead_since),
			slot->tts_tid};
}

void
link_add(TableWriter *writer, RowBatch *batch, const JobLink &link)
{
	const LinkValues row = link_values_of(link);

	table_writer_add(writer, batch, row.values, row.nulls);
}

bool
link_update_unless_locked(TableWriter *writer, JobLink link)
{
	const LinkValues row = link_values_of(link);

	return table_writer_update_unless_locked(writer, &link.tid, row.values, row.nulls);
}

const char *
link_need_in_words(const JobLink &link, const char *queue)
{
	return psprintf("job %s%s%s", uuid_text(link.need.id),
					link.need_name != nullptr ? psprintf(" (\"%s\")", link.need_name) : "",
					queue != nullptr ? psprintf(" of queue \"%s\"", queue) : "");
}

} // namespace queen
