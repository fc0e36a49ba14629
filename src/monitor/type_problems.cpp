/*
 * type_problems.cpp: see type_problems.h. The rules are in core/job_figures.cpp.
 *
 * Raises. Locks: those of workqueue/stats/type_table.cpp. Runs in backends.
 */
#include "monitor/type_problems.h"

#include <algorithm>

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

constexpr int max_named = 3;

struct TroubledType
{
	const char *type;  /* empty: none */
	const char *error; /* empty: none during the streak */
	core::Streak streak;
};
using TroubledTypes = LocalArray<TroubledType>;

struct QueueTypes
{
	int64 queue_id;
	pg_uuid_t tenant;
	const char *name;
	core::QueueFailures failures;
	TroubledTypes failing;
	TroubledTypes postponed;
	TimestampTz error_at;
	const char *error; /* the last one of any type */
};

void
examine(QueueTypes *queue, const TypeStats &stats, TimestampTz now)
{
	const core::JobHealth health = stats.figures.health(setting_failing_after * USECS_PER_SEC, now);
	const auto error = [&] {
		return pstrdup(may_see_errors(&stats.name.tenant, stats.name.queue) ? stats.error.headline
																			: stats.error.error_class);
	};
	const auto add = [&](TroubledTypes *types, const core::Streak &streak) {
		types->append({pstrdup(stats.name.type), stats.error_at >= streak.since ? error() : "", streak});
	};

	if (queue->name == nullptr)
		*queue = {
			.queue_id = queue->queue_id, .tenant = stats.name.tenant, .name = pstrdup(stats.name.queue), .error = ""};
	queue->failures.add(stats.figures, now);
	/* near one half, streaks come and go within one stretch of frequent failures */
	if (const core::FailureShare &share = stats.figures.share;
		stats.figures.fails_often(now) && now - share.since >= setting_failing_after * USECS_PER_SEC &&
		(health != core::JobHealth::failing || share.since < stats.figures.failures.since))
		add(&queue->failing, {.since = share.since, .bad = share.failed, .completed = share.completed});
	else if (health == core::JobHealth::failing)
		add(&queue->failing, stats.figures.failures);
	else if (health == core::JobHealth::postponed)
		add(&queue->postponed, stats.figures.postponements);
	if (stats.error_at > queue->error_at)
	{
		queue->error_at = stats.error_at;
		queue->error = error();
	}
}

const char *
failures_in_words(uint64 failed, uint64 completed)
{
	return psprintf("%s failed, and %s succeeded", counted((int64) failed, "attempt"),
					completed == 0 ? "none" : counted((int64) completed, "job"));
}

/* A problem with what the types say; the worst are named. */
Problem
describe_type(const QueueTypes *queue, const TroubledTypes &types, bool are_failing, TimestampTz now)
{
	Problem problem = {.since = DT_NOEND, .tenant = &queue->tenant, .queue = queue->name};
	const char *which = "";
	StringInfoData detail;

	std::ranges::sort(types, [](const TroubledType &a, const TroubledType &b) {
		return a.streak.bad != b.streak.bad ? a.streak.bad > b.streak.bad : strcmp(a.type, b.type) < 0;
	});
	initStringInfo(&detail);
	for (const TroubledType &type : types)
	{
		problem.since = Min(problem.since, type.streak.since);
		problem.renewed_at = Max(problem.renewed_at, type.streak.since);
		if (&type - types.items >= max_named)
			continue;
		if (types.count > 1)
			appendStringInfo(&detail, " %s:", *type.type != '\0' ? json_string(type.type) : "Without a type");
		appendStringInfo(&detail, " In %s, %s.%s", duration_in_words(now - type.streak.since),
						 are_failing ? failures_in_words(type.streak.bad, type.streak.completed)
									 : psprintf("jobs were postponed %s, and none succeeded",
												counted((int64) type.streak.bad, "time")),
						 error_remark(type.error));
	}
	if (types.count > 1)
		which = psprintf(" of %s", counted(types.count, "type"));
	else if (*types.items->type != '\0')
		which = psprintf(" of type %s", json_string(types.items->type));
	if (types.count == 1 && *types.items->type != '\0')
		problem.subject = types.items->type;
	problem.message = are_failing
						  ? psprintf("Queue \"%s\" has failing jobs%s", queue->name, which)
						  : psprintf("Queue \"%s\" has jobs%s that are only ever postponed", queue->name, which);
	problem.detail = detail.data + 1;
	return problem;
}

void
add_failing(const QueueTypes *queue, TimestampTz now, LocalArray<Problem> *problems)
{
	const core::QueueFailures &all = queue->failures;
	const bool mostly = all.is_failing(setting_failing_after * USECS_PER_SEC, now);
	Problem problem = {.since = all.since, .tenant = &queue->tenant, .queue = queue->name};

	if (queue->failing.count > 0)
		problem = describe_type(queue, queue->failing, true, now);
	else if (mostly)
	{
		problem.message = psprintf("Queue \"%s\" has failing jobs", queue->name);
		problem.detail = psprintf("In under two minutes, %s.%s", failures_in_words(all.failed, all.completed),
								  error_remark(queue->error));
	}
	else
		return;
	problem.severity = Severity::warning;
	problem.code = "failing_jobs";
	problem.hint = hint_for_retrying(queue->name);
	problems->append(problem);
}

void
add_postponed(const QueueTypes *queue, TimestampTz now, LocalArray<Problem> *problems)
{
	if (queue->postponed.count == 0)
		return;

	Problem *problem = problems->append(describe_type(queue, queue->postponed, false, now));

	problem->severity = now - problem->since >= long_postponed ? Severity::warning : Severity::notice;
	problem->code = "postponed_jobs";
	problem->hint = hint_for_postponed(queue->name);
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
	const auto *name = (const TypeName *) memcpy(palloc(sizeof(TypeName)), &stats.name, sizeof(TypeName));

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
	LocalHash<QueueTypes> queues = {};
	TypeStats stats;

	queues.create("queen types of queues");
	for (uint32 at = 0; type_table_next(install_id, queue_id, &at, &stats);)
	{
		if (tenant != nullptr && memcmp(tenant, &stats.name.tenant, UUID_LEN) != 0)
			continue;
		examine(queues.enter(stats.name.key.queue_id), stats, now);
		/* the two rows that stand for many types change with their mix */
		if (stats.figures.is_slow(setting_failing_after * USECS_PER_SEC, now) && stats.name.type[0] != '\0' &&
			strcmp(stats.name.type, other_types) != 0 &&
			(sees_all_queues || may_use_queue(fcinfo, Right::admin, name_from_cstring(stats.name.queue))))
			add_slow(stats, problems);
	}
	queues.each([&](const QueueTypes *queue) {
		if (!sees_all_queues && !may_use_queue(fcinfo, Right::admin, name_from_cstring(queue->name)))
			return;
		add_failing(queue, now, problems);
		add_postponed(queue, now, problems);
	});
	std::ranges::sort(problems->begin() + first, problems->end(), {}, &Problem::since);
}

} // namespace queen
