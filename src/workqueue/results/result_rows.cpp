/*
 * result_rows.cpp: rows of queen.results, and the wakeups at a commit. See result_rows.h.
 *
 * Raises, except in the participant. Locks: the rows that it is asked to. Runs in backends and workers.
 */
#include "workqueue/results/result_rows.h"

#include "server/calls/uuids.h"
#include "server/tables/step_budget.h"
#include "wakeup/board.h"
#include "wakeup/gates.h"

namespace queen
{

namespace
{

/* Columns of queen.results, from 0. */
enum ResultColumn : int
{
	result_col_key,
	result_col_tenant,
	result_col_job_id,
	result_col_job_queue_id,
	result_col_written_at,
	result_col_expires_at,
	result_col_number,
	result_col_counted,
	result_col_member,
	result_col_queue,
	result_col_state,
	result_col_error,
	result_col_value,
	result_cols,
};

constexpr const char *result_state_names[] = {"pending", "completed", "failed", "cancelled", "gathering"};

/* A rollback to a savepoint leaves these, and so causes a needless wakeup. */
constinit uint64 changed_keys[1024] = {};
constinit Size changed_count = 0; /* beyond the array: its first key stands for all */

void
announce_changes(bool committed)
{
	const Size count = std::exchange(changed_count, 0);

	if (committed)
		for (const uint64 key : std::span(changed_keys, count > lengthof(changed_keys) ? 1 : count))
			board_post(key, wake_everybody);
}

struct ResultValues
{
	Datum values[result_cols];
	bool nulls[result_cols];
};

ResultValues
values_to_write(const ResultRow &row)
{
	ResultValues out = {{uuid_to_datum(row.key), UUIDPGetDatum(&row.tenant), 0, Int64GetDatum(row.job_queue_id),
						 TimestampTzGetDatum(row.written_at), TimestampTzGetDatum(row.expires_at),
						 Int32GetDatum(row.number), Int32GetDatum(row.counted), CStringGetTextDatum(row.member),
						 CStringGetTextDatum(row.queue), CStringGetTextDatum(result_state_name(row.state)),
						 row.error != nullptr ? CStringGetTextDatum(row.error) : 0, row.value}};

	uuid_store_unless_nil(row.job_id, out.values, out.nulls, result_col_job_id);
	out.nulls[result_col_job_queue_id] = row.job_queue_id == 0;
	out.nulls[result_col_number] = row.number < 0;
	out.nulls[result_col_counted] = row.state != ResultState::gathering;
	out.nulls[result_col_error] = row.error == nullptr;
	out.nulls[result_col_value] = row.value == 0;
	return out;
}

void
note_result_change(const ResultRow &row)
{
	if (*row.member != '\0' || row.state == ResultState::gathering)
		return;
	if (changed_count < lengthof(changed_keys))
		changed_keys[changed_count] = result_board_key(&row.key);
	else
		changed_keys[0] = result_board_key(nullptr);
	changed_count++;
}

} // namespace

const TransactionParticipant results_participant = {.ended = announce_changes};

const char *
result_state_name(ResultState state)
{
	return result_state_names[(int) state];
}

/* With a weaker hash, one tenant could construct the keys of another. */
core::Uuid
result_key(const pg_uuid_t *tenant, Name queue, std::string_view id)
{
	const Size size = VARHDRSZ + UUID_LEN + (Size) queue.size + 1 + id.size();
	auto *name = (bytea *) palloc0(size);
	core::Uuid key;

	SET_VARSIZE(name, size);
	memcpy(VARDATA(name), tenant->data, UUID_LEN);
	memcpy(VARDATA(name) + UUID_LEN, queue.data, (Size) queue.size);
	memcpy(VARDATA(name) + UUID_LEN + queue.size + 1, id.data(), id.size());
	memcpy(key.bytes, VARDATA(DatumGetPointer(DirectFunctionCall1(sha256_bytea, PointerGetDatum(name)))), UUID_LEN);
	pfree(name);
	return key;
}

void
results_open(IndexScan *scan, LOCKMODE mode)
{
	index_scan_open(scan, Table::results, {result_col_key + 1, result_col_member + 1}, mode);
}

ResultRow
result_read(TupleTableSlot *slot)
{
	slot_getallattrs(slot);

	const Datum *values = slot->tts_values;
	const bool *nulls = slot->tts_isnull;
	const char *state_name = slot_cstring(slot, result_col_state);
	int state = (int) ResultState::gathering;

	while (state > 0 && strcmp(result_state_names[state], state_name) != 0)
		state--;
	return {uuid_from_datum(values[result_col_key]),
			slot_cstring(slot, result_col_member),
			*DatumGetUUIDP(values[result_col_tenant]),
			slot_cstring(slot, result_col_queue),
			(ResultState) state,
			nulls[result_col_job_queue_id] ? 0 : slot_int8(slot, result_col_job_queue_id),
			uuid_or_nil(values, nulls, result_col_job_id),
			slot_int8(slot, result_col_written_at),
			slot_int8(slot, result_col_expires_at),
			nulls[result_col_number] ? -1 : DatumGetInt32(values[result_col_number]),
			nulls[result_col_counted] ? 0 : DatumGetInt32(values[result_col_counted]),
			nulls[result_col_value] ? 0 : values[result_col_value],
			slot_cstring(slot, result_col_error),
			slot->tts_tid};
}

void
result_write_json(JsonWriter *out, std::string_view id, const ResultRow &row)
{
	out->open(nullptr, '{');
	out->string("id", id);
	out->string("state", result_state_name(row.state));
	out->integer("version", row.written_at);
	if (row.value != 0)
		out->string("value", varlena_bytes(row.value));
	if (row.error != nullptr)
		out->string("error", row.error);
	out->close('}');
}

bool
result_lock(const core::Uuid &key, const char *member, ResultRow *row)
{
	for (;;)
	{
		bool is_locked = false;
		IndexScan scan;

		CHECK_FOR_INTERRUPTS();
		results_open(&scan, RowExclusiveLock);

		bool exists = index_scan_first(&scan, {&key, name_from_cstring(member)});

		if (exists)
		{
			*row = result_read(scan.slot);
			is_locked = lock_row(scan.table, &row->tid, scan.snapshot, true) == TM_Ok;
			if (row->value != 0)
				row->value = datumCopy(row->value, false, -1);
		}
		else
			exists = row_has_arrived(scan.table, scan.index, {&key, name_from_cstring(member)}, true);
		index_scan_close(&scan);
		if (is_locked || !exists)
			return is_locked;
	}
}

bool
result_insert(ResultRow row)
{
	row.written_at = GetCurrentTimestamp();

	const ResultValues out = values_to_write(row);
	Relation table = open_table(Table::results, RowExclusiveLock);
	const bool inserted = insert_row_unless_exists(table, result_cols, out.values, out.nulls);

	table_close(table, NoLock);
	if (inserted)
		note_result_change(row);
	return inserted;
}

void
result_update(ResultRow row)
{
	/* readers take it for the version, so it must change even if the clock does not */
	row.written_at = Max(GetCurrentTimestamp(), row.written_at + 1);

	const ResultValues out = values_to_write(row);
	Relation table = open_table(Table::results, RowExclusiveLock);

	update_row(table, row.tid, result_cols, out.values, out.nulls);
	table_close(table, NoLock);
	note_result_change(row);
}

void
result_delete(const ResultRow &row)
{
	for (bool again = true; again;)
	{
		IndexScan scan;

		again = false;
		results_open(&scan, RowExclusiveLock);
		/* an erasure may change a member without the lock of its group */
		for (index_scan_start(&scan, {&row.key}); index_scan_next(&scan);)
			again |= !delete_row_unless_changed(scan.table, &scan.slot->tts_tid, scan.snapshot) &&
					 !table_is_altered(scan.table);
		index_scan_close(&scan);
		CommandCounterIncrement();
	}
}

uint64
result_board_key(const core::Uuid *key)
{
	int64 part = 0;

	if (key != nullptr)
		memcpy(&part, key->bytes, sizeof(part));
	return gate_key(News::result, InvalidOid, part);
}

bool
results_expire_step(TimestampTz *from, TimestampTz now)
{
	StepBudget budget = {1000, GetCurrentTimestamp() + 50 * 1000};
	bool more = false;
	int kept = 0;
	IndexScan scan;

	index_scan_open(&scan, Table::results, {result_col_expires_at + 1}, RowExclusiveLock, nullptr, false);
	PushActiveSnapshot(scan.snapshot);
	for (index_scan_start(&scan, {{key_from, *from}, {key_up_to, now}}); !more && index_scan_next(&scan);)
	{
		*from = slot_int8(scan.slot, result_col_expires_at);
		more = !budget.allows_row();
		if (!more)
			budget.deleted += delete_row_unless_kept(scan.table, &scan.slot->tts_tid, scan.snapshot, &kept);
	}
	PopActiveSnapshot();
	index_scan_close(&scan);
	CommandCounterIncrement();
	return more;
}

} // namespace queen
