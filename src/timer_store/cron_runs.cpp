/*
 * cron_runs.cpp: the last runs of each cron rule. See cron_runs.h.
 *
 * Raises. Locks: the rows that it changes, without waiting. Runs in backends and workers; reads also on a standby.
 */
#include "timer_store/cron_runs.h"

#include "message/job_type.h"
#include "message/redriven.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"

namespace queen
{

namespace
{

/* Columns of queen.cron_runs, from 0. */
enum RunColumn : int
{
	run_col_tenant,
	run_col_serial,
	run_col_due_at,
	run_col_started_at,
	run_col_finished_at,
	run_col_skipped,
	run_col_message_id,
	run_col_attempts,
	run_col_is_open,
	run_col_queue,
	run_col_timer_key,
	run_col_outcome,
	run_cols,
};

constexpr const char *run_outcome_names[] = {"sent",	"completed", "cancelled", "replaced", "dead",
											 "expired", "discarded", "skipped",	  "missed",	  "paused"};

void
open_runs(IndexScan *scan, const TimerName &rule, LOCKMODE mode, Snapshot snapshot = nullptr)
{
	index_scan_open(scan, Table::cron_runs,
					{run_col_tenant + 1, run_col_queue + 1, run_col_timer_key + 1, run_col_serial + 1}, mode, snapshot);
	index_scan_start(scan, {rule.tenant, rule.queue, rule.key});
}

bool
next_older_run(IndexScan *scan, CronRun *run)
{
	if (!index_scan_next(scan, BackwardScanDirection))
		return false;
	slot_getallattrs(scan->slot);

	const Datum *values = scan->slot->tts_values;
	const bool *nulls = scan->slot->tts_isnull;
	const auto number = [&](RunColumn column) { return nulls[column] ? 0 : DatumGetInt64(values[column]); };
	const char *name = slot_cstring(scan->slot, run_col_outcome);
	int outcome = (int) RunOutcome::paused;

	while (outcome > 0 && strcmp(run_outcome_names[outcome], name) != 0)
		outcome--;
	*run = {number(run_col_due_at),
			(RunOutcome) outcome,
			uuid_or_nil(values, nulls, run_col_message_id),
			number(run_col_started_at),
			number(run_col_finished_at),
			nulls[run_col_attempts] ? 0 : DatumGetInt32(values[run_col_attempts]),
			number(run_col_skipped),
			number(run_col_serial),
			!nulls[run_col_is_open]};
	return true;
}

/* Insert it, or replace the scan's row. */
void
write_run(IndexScan *scan, const TimerName &rule, const CronRun &run, bool is_new)
{
	Datum values[run_cols] = {UUIDPGetDatum(rule.tenant),
							  Int64GetDatum(run.serial),
							  TimestampTzGetDatum(run.due_at),
							  TimestampTzGetDatum(run.started_at),
							  TimestampTzGetDatum(run.finished_at),
							  Int64GetDatum(run.skipped),
							  0,
							  Int32GetDatum(run.attempts),
							  BoolGetDatum(true),
							  name_datum(rule.queue),
							  name_datum(rule.key),
							  CStringGetTextDatum(run_outcome_name(run.outcome))};
	bool nulls[run_cols] = {false,
							false,
							false,
							run.started_at == 0,
							run.finished_at == 0,
							run.skipped == 0,
							false,
							run.attempts == 0,
							!run.is_open};
	ItemPointerData tid = scan->slot->tts_tid;
	TableWriter writer;

	uuid_store_unless_nil(run.message_id, values, nulls, run_col_message_id);
	table_writer_open(&writer, scan->table, run_cols, is_new);
	if (is_new)
		(void) table_writer_insert_unless_exists(&writer, values, nulls);
	else
		(void) table_writer_update_unless_locked(&writer, &tid, values, nulls);
	table_writer_close(&writer);
	CommandCounterIncrement();
}

void
close_run(IndexScan *scan, const TimerName &rule, CronRun run)
{
	if (std::exchange(run.is_open, false))
		write_run(scan, rule, run, false);
}

/* Null data unless it is a string. */
Name
cron_header_field(const JsonbValue *header, const char *name)
{
	const JsonbValue *value =
		header == nullptr || header->type != jbvBinary || !JsonContainerIsObject(header->val.binary.data)
			? nullptr
			: getKeyJsonValueFromContainer(header->val.binary.data, name, (int) strlen(name), nullptr);

	return json_string_of(value);
}

} // namespace

const char *
run_outcome_name(RunOutcome outcome)
{
	return run_outcome_names[(int) outcome];
}

int64
cron_period_of(Jsonb *headers)
{
	const JsonbValue *header = jsonb_member(headers, cron_header);
	int64 seconds[2] = {};

	/* a sender may have set it, so the server's parser, which raises, will not do */
	for (int i = 0; const char *name : {"at", "next"})
	{
		const Name text = cron_header_field(header, name);
		pg_tm time = {};

		if (text.data == nullptr || sscanf(name_to_cstring(text), "%4d-%2d-%2dT%2d:%2d:%2d", &time.tm_year,
										   &time.tm_mon, &time.tm_mday, &time.tm_hour, &time.tm_min, &time.tm_sec) != 6)
			return 0;
		seconds[i++] = (int64) date2j(time.tm_year, time.tm_mon, time.tm_mday) * SECS_PER_DAY +
					   time.tm_hour * SECS_PER_HOUR + time.tm_min * SECS_PER_MINUTE + time.tm_sec;
	}
	return Max(seconds[1] - seconds[0], 0) * USECS_PER_SEC;
}

void
cron_run_add(const TimerName &rule, CronRun run)
{
	CronRun last = {};
	IndexScan scan;

	open_runs(&scan, rule, RowExclusiveLock);
	(void) next_older_run(&scan, &last);
	if (run.outcome == RunOutcome::skipped && last.outcome == RunOutcome::skipped)
	{
		last.skipped++;
		last.finished_at = run.due_at;
		write_run(&scan, rule, last, false);
		return index_scan_close(&scan);
	}
	if (last.outcome >= RunOutcome::skipped)
		close_run(&scan, rule, last);
	run.serial = last.serial + 1;
	run.is_open = run.outcome >= RunOutcome::dead;
	if (run.outcome != RunOutcome::sent)
		run.finished_at = run.outcome == RunOutcome::skipped ? run.due_at : GetCurrentTimestamp();
	write_run(&scan, rule, run, true);
	if (run.serial > kept_cron_runs &&
		index_scan_first(&scan, {rule.tenant, rule.queue, rule.key, run.serial - kept_cron_runs}))
		(void) delete_row_unless_locked(scan.table, &scan.slot->tts_tid, scan.snapshot);
	index_scan_close(&scan);
}

void
cron_runs_delete(const TimerName &rule)
{
	IndexScan scan;

	open_runs(&scan, rule, RowExclusiveLock);
	while (index_scan_next(&scan))
		(void) delete_row_unless_locked(scan.table, &scan.slot->tts_tid, scan.snapshot);
	index_scan_close(&scan);
	CommandCounterIncrement();
}

/* The header alone does not tell, since a job may pass it on to its children. A redriven job has a new id. */
void
cron_run_end(const pg_uuid_t *tenant, const char *queue, Datum headers, const CronRun &end)
{
	if (type_as_sole_header(headers).data != nullptr)
		return;

	Jsonb *object = DatumGetJsonbP(headers);
	const JsonbValue *header = jsonb_member(object, cron_header);
	const TimerName rule = {tenant, name_from_cstring(queue), cron_header_field(header, "timer_key")};
	IndexScan scan;

	if (rule.key.size > 0 && rule.key.size <= max_name_bytes)
	{
		const EarlierIds earlier = earlier_ids(end.message_id, JsonbPGetDatum(object));
		bool is_found = false;

		open_runs(&scan, rule, RowExclusiveLock);
		for (CronRun run; next_older_run(&scan, &run);)
			if (!is_found && (run.message_id == end.message_id || run.message_id == earlier.previous ||
							  run.message_id == earlier.first))
			{
				is_found = true;
				write_run(&scan, rule,
						  {run.due_at, end.outcome, end.message_id, end.started_at, GetCurrentTimestamp(), end.attempts,
						   0, run.serial, end.outcome >= RunOutcome::dead},
						  false);
			}
			else if (is_found && end.outcome == RunOutcome::completed)
				close_run(&scan, rule, run);
		index_scan_close(&scan);
	}
	if (JsonbPGetDatum(object) != headers)
		pfree(object);
}

LocalArray<CronRun>
cron_runs_read(const TimerName &rule, Snapshot snapshot)
{
	LocalArray<CronRun> runs = {};
	IndexScan scan;

	open_runs(&scan, rule, AccessShareLock, snapshot);
	for (CronRun run; next_older_run(&scan, &run);)
		runs.append(run);
	index_scan_close(&scan);
	return runs;
}

LocalArray<TimerName>
cron_rules_with_open_runs(const pg_uuid_t *tenant, const char *queue)
{
	Relation table = open_table(Table::cron_runs, AccessShareLock);
	Relation index = open_partial_index(table, {run_col_tenant + 1, run_col_queue + 1, run_col_timer_key + 1},
										{.tests = {{run_col_is_open + 1, IS_NOT_NULL}}}, AccessShareLock);
	LocalArray<TimerName> rules = {};
	IndexScan scan;

	index_scan_open_own(&scan, table, index, AccessShareLock, nullptr);
	index_scan_set_keys(&scan, {});
	if (tenant != nullptr)
		index_scan_add_key(&scan, tenant);
	if (queue != nullptr)
		index_scan_add_key(&scan, name_from_cstring(queue));
	for (index_scan_start(&scan); index_scan_next(&scan);)
	{
		const TimerName rule = {DatumGetUUIDP(datumCopy(slot_datum(scan.slot, run_col_tenant), false, UUID_LEN)),
								name_from_cstring(slot_cstring(scan.slot, run_col_queue)),
								name_from_cstring(slot_cstring(scan.slot, run_col_timer_key))};
		const TimerName *last = rules.count > 0 ? rules.end() - 1 : nullptr;

		if (last == nullptr || memcmp(last->tenant, rule.tenant, UUID_LEN) != 0 ||
			strcmp(last->queue.data, rule.queue.data) != 0 || strcmp(last->key.data, rule.key.data) != 0)
			rules.append(rule);
	}
	index_scan_close(&scan);
	table_close(table, NoLock);
	return rules;
}

} // namespace queen
