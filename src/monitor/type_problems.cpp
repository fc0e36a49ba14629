/*
 * type_problems.cpp: see type_problems.h. The rules are in core/job_figures.cpp.
 *
 * Raises. Locks: those of workqueue/stats/type_table.cpp. Runs in backends.
 */
#include "monitor/type_problems.h"

#include "monitor/collection.h"
#include "monitor/visible_errors.h"
#include "server/calls/json.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/relations.h"
#include "workqueue/stats/type_table.h"

namespace queen
{

namespace
{

/* The types of a queue that do not count as failing, each by itself. */
struct OtherTypes
{
	int64 queue_id;
	const TypeName *name; /* of one of them */
	core::QueueFailures failures;
	TimestampTz error_at;
	const char *error; /* the last one */
	CauseSet causes;
};

const TypeName *
copy_of(const TypeName &name)
{
	return (const TypeName *) memcpy(palloc(sizeof(TypeName)), &name, sizeof(TypeName));
}

const char *
last_error(const TypeStats &stats)
{
	return may_see_errors(&stats.name.tenant, stats.name.queue) ? stats.error.headline : stats.error.error_class;
}

const char *
failures_in_words(uint64 failed, uint64 completed)
{
	return psprintf("%s failed, and %s succeeded", counted((int64) failed, "attempt"),
					completed == 0 ? "none" : counted((int64) completed, "job"));
}

void
add_troubled(const TypeStats &stats, bool is_failing, TimestampTz now, LocalArray<Problem> *problems)
{
	const core::Streak streak = stats.figures.trouble(setting_failing_after * USECS_PER_SEC, now);
	const TypeName *name = copy_of(stats.name);
	const char *which = name->type[0] != '\0' ? psprintf(" of type %s", json_string(name->type)) : " without a type";
	const bool has_error = stats.error_at >= streak.since;
	const char *outcomes =
		is_failing ? failures_in_words(streak.bad, streak.completed)
				   : psprintf("jobs were postponed %s, and none succeeded", counted((int64) streak.bad, "time"));

	problems->append(
		{.severity = is_failing || now - streak.since >= long_postponed ? Severity::warning : Severity::notice,
		 .code = is_failing ? "failing_jobs" : "postponed_jobs",
		 .message = is_failing ? psprintf("Queue \"%s\" has failing jobs%s", name->queue, which)
							   : psprintf("Queue \"%s\" has jobs%s that are only ever postponed", name->queue, which),
		 .detail = psprintf("In %s, %s.%s%s", duration_in_words(now - streak.since), outcomes,
							has_error && stats.causes.kept[1] != 0 ? " Their errors differ." : "",
							has_error ? error_remark(last_error(stats)) : ""),
		 .hint = is_failing ? hint_for_retrying(name->queue) : hint_for_postponed(name->queue),
		 .since = streak.since,
		 .tenant = &name->tenant,
		 .queue = name->queue,
		 .subject = name->type,
		 .causes = has_error ? stats.causes : CauseSet{}});
}

void
add_to_others(OtherTypes *others, const TypeStats &stats, TimestampTz now)
{
	const uint64 lead = others->failures.lead;

	others->failures.add(stats.figures, now);
	if (others->failures.lead == lead)
		return;
	if (others->name == nullptr)
		others->name = copy_of(stats.name);
	others->causes.add(stats.causes);
	if (stats.error_at > others->error_at)
	{
		others->error_at = stats.error_at;
		others->error = pstrdup(last_error(stats));
	}
}

void
add_failing_queue(const OtherTypes &others, LocalArray<Problem> *problems)
{
	const core::QueueFailures &all = others.failures;

	problems->append({.severity = Severity::warning,
					  .code = "failing_jobs",
					  .message = psprintf("Queue \"%s\" has failing jobs", others.name->queue),
					  .detail = psprintf("In under two minutes, %s.%s", failures_in_words(all.failed, all.completed),
										 error_remark(others.error)),
					  .hint = hint_for_retrying(others.name->queue),
					  .since = all.since,
					  .tenant = &others.name->tenant,
					  .queue = others.name->queue,
					  .causes = others.causes});
}

const char *
step_in_words(float step)
{
	const double seconds = core::duration_of_step((Size) lroundf(step));

	return seconds < 2 ? psprintf("%.*f ms", seconds < 0.01, seconds * 1000)
					   : duration_in_words((int64) (seconds * USECS_PER_SEC));
}

void
add_slow(const TypeStats &stats, LocalArray<Problem> *problems)
{
	const core::Pace &pace = stats.figures.pace;
	const TypeName *name = copy_of(stats.name);

	problems->append(
		{Severity::notice, "slow_jobs",
		 psprintf("Queue \"%s\" has jobs of type %s that have become slow", name->queue, json_string(name->type)),
		 psprintf("They take about %s, and used to take %s.", step_in_words(pace.recent), step_in_words(pace.usual)),
		 "queen.stat_history shows when that began. Look for a deployment, or a slow query or service.",
		 pace.slow_since, &name->tenant, name->queue, nullptr, name->type});
}

} // namespace

void
type_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, int64 queue_id, LocalArray<Problem> *problems)
{
	const bool sees_all_queues = may_use_all_queues(fcinfo, Right::admin);
	const TimestampTz now = GetCurrentTimestamp();
	const Oid install_id = own_install_id();
	const int first = problems->count;
	const int64 patience = setting_failing_after * USECS_PER_SEC;
	LocalHash<OtherTypes> queues = {};
	TypeStats stats;

	queues.create("queen types of queues");
	for (uint32 at = 0; type_table_next(install_id, queue_id, &at, &stats);)
	{
		if ((tenant != nullptr && memcmp(tenant, &stats.name.tenant, UUID_LEN) != 0) ||
			(!sees_all_queues && !may_use_queue(fcinfo, Right::admin, name_from_cstring(stats.name.queue))))
			continue;

		const core::JobHealth health = stats.figures.health(patience, now);

		if (health != core::JobHealth::ok)
			add_troubled(stats, health == core::JobHealth::failing, now, problems);
		if (health != core::JobHealth::failing)
			add_to_others(queues.enter(stats.name.key.queue_id), stats, now);
		/* the two rows that stand for many types change with their mix */
		if (stats.figures.is_slow(patience, now) && stats.name.type[0] != '\0' &&
			strcmp(stats.name.type, other_types) != 0)
			add_slow(stats, problems);
	}
	queues.each([&](const OtherTypes *others) {
		if (others->failures.is_failing(patience, now))
			add_failing_queue(*others, problems);
	});
	std::ranges::sort(problems->begin() + first, problems->end(), {}, &Problem::since);
}

} // namespace queen
