/*
 * type_view.cpp: queen.stat_job_types().
 *
 * Raises. Locks: those of workqueue/stats/type_table.cpp. Runs in backends.
 */
#include "monitor/visible_errors.h"
#include "queue/queues.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

namespace
{

constexpr const char *health_names[] = {"ok", "failing", "postponed"};
constexpr JsonField option_fields[] = {{"troubled", BOOLOID}, {"public", BOOLOID}};
constexpr int bucket_count = std::size(core::duration_bounds);

/* Of bigint or double precision. */
template <int count, typename Element>
Cell
array_cell(Oid type, Element element)
{
	Datum elements[count];

	for (int i = 0; i < count; i++)
		elements[i] = element(i);
	return datum_cell(PointerGetDatum(construct_array(elements, count, type, 8, FLOAT8PASSBYVAL, TYPALIGN_DOUBLE)));
}

Cell
bounds_cell()
{
	return array_cell<bucket_count>(FLOAT8OID, [](int i) {
		return Float8GetDatum(i == bucket_count - 1 ? HUGE_VAL : (double) core::duration_bounds[i] / USECS_PER_SEC);
	});
}

Cell
buckets_cell(const core::Durations &durations)
{
	uint64 sum = 0;

	return array_cell<bucket_count>(INT8OID,
									[&](int i) { return Int64GetDatum((int64) (sum += durations.counts[i])); });
}

Cell
minutes_cell(const core::JobFigures &figures, std::uint32_t core::JobMinute::*what, TimestampTz now)
{
	constexpr int count = core::JobFigures::kept_minutes;

	return array_cell<count>(INT8OID, [&](int i) { return Int64GetDatum(figures.minute(count - 1 - i, now).*what); });
}

Cell
percentile_cell(const core::Durations &durations, double fraction)
{
	return durations.weight == 0 ? Cell(nullptr) : durations.percentile(fraction);
}

/* Unlike keep_visible_statistics, this spares building the rows of others. */
bool
may_see_type(FunctionCallInfo fcinfo, const TypeName &name)
{
	return sees_all_statistics(fcinfo) || (memcmp(&name.tenant, setting_tenant(), UUID_LEN) == 0 &&
										   may_use_queue(fcinfo, Right::admin, name_from_cstring(name.queue)));
}

void
put_type(FunctionCallInfo fcinfo, const TypeStats &stats, core::JobHealth health, bool is_public, TimestampTz now)
{
	const core::JobFigures &figures = stats.figures;
	const core::Streak streak = figures.trouble(setting_failing_after * USECS_PER_SEC, now);
	const bool has_text = *stats.error.headline != '\0' &&
						  (is_public ? exposes_errors : may_see_errors)(&stats.name.tenant, stats.name.queue);
	const auto text_cell = [](const char *text) { return Cell(*text != '\0' ? text : nullptr); };

	put_row(fcinfo, {&stats.name.tenant,
					 stats.name.queue,
					 text_cell(stats.name.type),
					 health_names[(int) health],
					 null_if(health == core::JobHealth::ok, streak.since),
					 count_cell(figures.completed),
					 count_cell(figures.failed),
					 count_cell(figures.dead),
					 count_cell(figures.postponed),
					 percentile_cell(figures.waits, 0.5),
					 percentile_cell(figures.waits, 0.95),
					 percentile_cell(figures.waits, 0.99),
					 percentile_cell(figures.runs, 0.5),
					 percentile_cell(figures.runs, 0.95),
					 percentile_cell(figures.runs, 0.99),
					 time_or_null(figures.last_completed_at),
					 time_or_null(stats.error_at),
					 text_cell(has_text ? stats.error.headline : stats.error.error_class),
					 text_cell(has_text ? stats.error.cause : stats.error.error_class),
					 minutes_cell(figures, &core::JobMinute::completed, now),
					 minutes_cell(figures, &core::JobMinute::failed, now),
					 bounds_cell(),
					 buckets_cell(figures.waits),
					 buckets_cell(figures.runs),
					 figures.waits.total,
					 figures.runs.total,
					 stats.since});
}

} // namespace

/* queen.stat_job_types(queue text, options jsonb) returns setof record */
SQL_FUNCTION(queen_stat_job_types)
{
	const TimestampTz now = GetCurrentTimestamp();
	const Oid install_id = own_install_id();
	QueueRow only = {};
	NullableDatum options[lengthof(option_fields)];
	const NullableDatum &troubled = options[0];
	const NullableDatum &is_public = options[1];
	TypeStats stats;

	json_object_read(PG_ARGISNULL(1) ? nullptr : PG_GETARG_JSONB_P(1), "options", option_fields, options, "option");
	if (has_argument(fcinfo, 0))
		queue_get(setting_tenant(), queue_argument(fcinfo, Right::admin), &only);
	InitMaterializedSRF(fcinfo, 0);

	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen job type", ALLOCSET_DEFAULT_SIZES);

	for (uint32 at = 0; type_table_next(install_id, only.queue_id, &at, &stats);)
	{
		const core::JobHealth health = stats.figures.health(setting_failing_after * USECS_PER_SEC, now);

		if ((health != core::JobHealth::ok || !DatumGetBool(troubled.value)) && may_see_type(fcinfo, stats.name))
			with_row_context(per_row, [&] { put_type(fcinfo, stats, health, DatumGetBool(is_public.value), now); });
	}
	return (Datum) 0;
}

} // namespace queen
