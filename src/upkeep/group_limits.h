/*
 * group_limits.h: how far a queue's consumer groups allow completed messages to be deleted.
 */
#ifndef QUEEN_UPKEEP_GROUP_LIMITS_H
#define QUEEN_UPKEEP_GROUP_LIMITS_H

#include "server/memory/containers.h"
#include "server/tables/era_table.h"
#include "upkeep/retention.h"

namespace queen
{

struct GroupLimit
{
	int64 partition_id;
	int64 completed = PG_INT64_MAX;	 /* every cursor has completed this offset long enough ago */
	TimestampTz rises_at = DT_NOEND; /* when time alone will raise that */
	TimestampTz start_at =
		DT_NOEND; /* the earliest start of a group without a cursor; DT_NOBEGIN: it needs everything */
};

struct GroupSurvey
{
	int64 queue_id;
	const RetentionRules *rules;
	TimestampTz now; /* the rules' time may be that at which a long pass began */
	EraHandle cursors;
	LocalArray<int64> asked; /* ids of the groups that are accounted for, sorted */
};

void group_survey_open(GroupSurvey *survey, int64 queue_id, const RetentionRules *rules);

/*
 * Lower the limits, which are in the order of their ids, for each group that is neither idle nor accounted for, even an
 * uncommitted one. The caller holds the seek locks, under which cursors only advance, so the limits stay valid.
 */
void group_survey_ask(GroupSurvey *survey, std::span<GroupLimit *const> limits);

void group_survey_close(GroupSurvey *survey);

} // namespace queen

#endif
