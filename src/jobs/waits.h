/*
 * waits.h: why a job waits. Nothing is stored, so a reason ends with its cause. All functions raise.
 */
#ifndef QUEEN_JOBS_WAITS_H
#define QUEEN_JOBS_WAITS_H

#include "jobs/sessions.h"
#include "limits/holds.h"

namespace queen
{

struct JobWait
{
	const char *reason; /* a code that never changes; null if the job does not wait */
	const char *detail;
	TimestampTz until = DT_NOEND;
};

/* What the reasons of a queue's jobs have in common. It is looked up when the first ready job needs it. */
struct WaitSurvey
{
	JobReader *reader;
	MemoryContext context;
	bool is_known;
	LimitLook limits;
	JobWait for_consumer; /* if no session consumes */
	bool has_first;		  /* the job that a dequeue would take */
	core::Uuid first_id;
	int16 first_priority;
};

/* holder is from session_holding. The texts are in the current memory context. */
JobWait job_wait(WaitSurvey *look, const Job *job, const Session *holder);

} // namespace queen

#endif
