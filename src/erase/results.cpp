/*
 * results.cpp: erases the results of tasks.
 *
 * Raises. Locks: the rows that a step changes; it waits only for the first. Runs in backends.
 */

#include "erase/erasure.h"
#include "server/calls/json_escapes.h"
#include "server/calls/uuids.h"
#include "workqueue/results/result_rows.h"

namespace queen
{

namespace
{

constexpr const char *erased_result_error = "the result was erased";

/* A result outlives its job, so its value is tested as if it were the job's message. */
bool
result_matches(const Erasure *erasure, const ResultRow &row)
{
	constexpr PartColumns parts = {0, no_column, 1, no_column, no_column};
	Datum values[] = {uuid_to_datum(row.job_id), 0};

	if (row.value != 0 && (erasure->filter.containing != nullptr || erasure->filter.matching != nullptr))
	{
		JsonbValue value = json_value_leniently(varlena_bytes(row.value));

		values[1] = JsonbPGetDatum(JsonbValueToJsonb(&value));
	}

	const bool nulls[] = {false, values[1] == 0};

	return filter_match_row(&erasure->filter, &parts, values, nulls);
}

/* The row stays without its content, or its readers would wait forever. Returns false if it must be visited again. */
bool
erase_result(Erasure *erasure, EraseStep *step, const IndexScan *scan, ResultRow row)
{
	const bool is_of_erased_job = row.job_queue_id != 0 && erasure->row_ids.find(row.job_id) != nullptr;

	if (row.state == ResultState::gathering || (row.error != nullptr && strcmp(row.error, erased_result_error) == 0))
		return true;
	/* a large value must not stay in memory for the whole step */
	step->visits += row.value != 0 ? (int) (toast_raw_datum_size(row.value) >> 12) : 0;
	if (!is_of_erased_job && !result_matches(erasure, row))
		return true;
	if (lock_row(scan->table, &row.tid, scan->snapshot, step->changes++ == 0) != TM_Ok)
		return false;
	row.state = ResultState::cancelled;
	row.value = 0;
	row.error = erased_result_error;
	result_update(row);
	erasure->erased += !is_of_erased_job;
	return true;
}

} // namespace

void
erase_results(Erasure *erasure, std::span<const int64> queue_ids)
{
	core::Uuid from = {};

	erase_in_steps(erasure, [&](EraseStep *step) {
		const core::Uuid first = from;
		bool more = false;
		IndexScan scan;

		results_open(&scan, RowExclusiveLock);
		for (index_scan_start(&scan, {{key_from, &first}}); !more && index_scan_next(&scan);)
		{
			const ResultRow row = result_read(scan.slot);
			const bool has_name =
				memcmp(&row.tenant, &erasure->tenant, UUID_LEN) == 0 && strcmp(row.queue, erasure->queue.data) == 0;
			const bool is_of_queue = row.job_queue_id != 0 && std::ranges::count(queue_ids, row.job_queue_id) > 0;

			from = row.key;
			erasure->name_is_known |= has_name;
			more = (!step->may_go_on() && from != first) ||
				   ((has_name || is_of_queue) && !erase_result(erasure, step, &scan, row));
		}
		index_scan_close(&scan);
		return more;
	});
}

} // namespace queen
