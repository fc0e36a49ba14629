/*
 * stat_workers.cpp: queen_internal.stat_workers(), what pg_stat_queen_workers shows.
 *
 * Raises. Locks: the registry's, shared, for copies. Runs in backends, also on a standby.
 */
#include "bgworker/registry.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"

namespace queen
{

namespace
{

double
milliseconds(int64 microseconds)
{
	return (double) microseconds / 1000.0;
}

/* The message may come from a database with another encoding. */
const char *
valid_message(const char *message)
{
	const int size = (int) strlen(message);
	char *copy = pstrdup(message);

	if (!pg_verifymbstr(copy, size, true))
		for (int i = 0; i < size; i++)
			if (IS_HIGHBIT_SET(copy[i]))
				copy[i] = '?';
	return copy;
}

/* Add a row for each task of a process, or a single row if it has none. */
void
put_process(FunctionCallInfo fcinfo, WorkerKind kind, const RegistryEntry *entry, const ProcessRecord *process,
			TimestampTz due)
{
	TaskRecord tasks[max_tasks];
	const int task_count = registry_tasks(process, tasks);
	const core::Micros rest = process->rest_until - monotonic_now();
	const Cell database = entry == nullptr ? nullptr : Cell((int64) entry->database);
	const Cell pid = null_if(process->pid == 0, process->pid);
	const Cell next_start = null_if(process->state != WorkerState::absent || (rest <= 0 && due == DT_NOEND),
									rest > 0 ? GetCurrentTimestamp() + rest : Max(due, GetCurrentTimestamp()));

	if (task_count == 0)
		put_row(fcinfo, {database, worker_name(kind), pid, process_state(entry, process), time_or_null(process->since),
						 count_cell(process->failures), next_start});
	for (const TaskRecord *task = tasks; task < tasks + task_count; task++)
		put_row(fcinfo, {database, worker_name(kind), pid, process_state(entry, process), time_or_null(process->since),
						 count_cell(process->failures), next_start, task->name, count_cell(task->runs),
						 count_cell(task->errors), time_or_null(task->last_run),
						 null_if(task->runs == 0, milliseconds(task->last_took)),
						 null_if(task->runs == 0, milliseconds(task->longest)), milliseconds(task->total),
						 time_or_null(task->next_run), time_or_null(task->last_error),
						 task->errors == 0 ? nullptr : unpack_sql_state(task->last_sqlstate),
						 task->errors == 0 ? nullptr : valid_message(task->last_message)});
}

} // namespace

/* queen_internal.stat_workers() returns setof record */
SQL_FUNCTION(queen_stat_workers)
{
	ProcessRecord launcher;
	RegistryEntry entry;

	InitMaterializedSRF(fcinfo, 0);
	if (!registry_exists())
		return (Datum) 0;
	registry_launcher(&launcher);
	put_process(fcinfo, WorkerKind::launcher, nullptr, &launcher, DT_NOEND);
	for (int index = 0; index < std::ssize(agendas()); index++)
		if (registry_entry(index, &entry))
			for (int kind = 0; kind < kinds_of_database; kind++)
				if (kind != (int) WorkerKind::compactor || entry.processes[kind].pid != 0)
					put_process(fcinfo, (WorkerKind) kind, &entry, &entry.processes[kind],
								registry_due(index, (WorkerKind) kind));
	return (Datum) 0;
}

} // namespace queen
