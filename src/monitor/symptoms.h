/*
 * symptoms.h: what the rules of queue_problems.cpp find, and symptom_texts.cpp puts into words.
 */
#ifndef QUEEN_MONITOR_SYMPTOMS_H
#define QUEEN_MONITOR_SYMPTOMS_H

#include "consumer/roster.h"
#include "monitor/attendance.h"
#include "monitor/dismissals.h"
#include "server/rights/rights.h"

namespace queen
{

/* Within a severity, this is their order. Those up to `paused` are about a backlog, which has at most one of them. */
enum class Rule : uint8
{
	no_consumer,
	stalled,
	old_backlog,
	at_limit,
	unused_group,
	paused,
	open_transaction,
	blocked_partitions,
	lapsed_messages,
	jobs_keep_failing,
	restarted_jobs,
	long_running,
	postponed_jobs,
	retrying_jobs,
	late_timers,
	failing_timers,
	new_dead_letters,
	expired_jobs,
	unseen_dead_letters,
	many_dead_letters,
};

inline constexpr const char *rule_codes[] = {"no_consumer",			"stalled",
											 "old_backlog",			"at_limit",
											 "unused_group",		"paused",
											 "open_transaction",	"blocked_partitions",
											 "lapsed_messages",		"jobs_keep_failing",
											 "restarted_jobs",		"long_running",
											 "postponed_jobs",		"retrying_jobs",
											 "late_timers",			"failing_timers",
											 "new_dead_letters",	"expired_jobs",
											 "unseen_dead_letters", "many_dead_letters"};
static_assert(lengthof(rule_codes) == (int) Rule::many_dead_letters + 1);

struct Symptom
{
	Severity severity;
	Rule rule;
	int32 pid;
	TimestampTz since; /* DT_NOEND: unknown */
	int64 count;
	int64 queue_id;
	int64 group_id;
	TimestampTz renewed_at; /* see Problem */
	CauseSet causes;
	const RosterEntry *lost_worker;
	bool is_dismissed;

	/* For a heap: is it less urgent? */
	bool
	operator<(const Symptom &other) const
	{
		if (is_dismissed != other.is_dismissed)
			return is_dismissed;
		if (severity != other.severity)
			return severity > other.severity;
		if (rule != other.rule)
			return rule > other.rule;
		if (since != other.since)
			return since > other.since;
		if (count != other.count)
			return count < other.count;
		return queue_id != other.queue_id ? queue_id > other.queue_id : group_id > other.group_id;
	}
};

/* What a dismissal compares. */
Problem problem_without_words(const Symptom &symptom, const QueueState &queue, const GroupState *group);

struct ProblemSearch
{
	FunctionCallInfo fcinfo;
	const pg_uuid_t *tenant;
	bool sees_all_queues;
	Attendance attendance;
	const LocalArray<Problem> *others;
	const Dismissals *dismissals;
	Listed listed;
	LocalArray<RosterEntry> workers;
	bool has_lost_workers;
	LocalArray<Symptom> symptoms;

	bool
	sees(const pg_uuid_t *of, const char *queue) const
	{
		return (tenant == nullptr || memcmp(tenant, of, UUID_LEN) == 0) &&
			   (sees_all_queues || may_use_queue(fcinfo, Right::admin, name_from_cstring(queue)));
	}
};

/* A symptom with what its texts need. */
struct Case
{
	Symptom symptom;
	TimestampTz collected_at;
	QueueState queue;
	GroupState group; /* all zero for a queue */
	int64 consumers;
};

/* Raises. */
Problem put_into_words(const ProblemSearch *search, const Case &it);

} // namespace queen

#endif
