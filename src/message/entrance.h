/*
 * entrance.h: the one way in for a job. Whatever stores or rewrites a job, a timer or a cron rule calls job_admit.
 *
 *     Entrance entrance = entrance_of_call(fcinfo);
 *
 *     entrance.queue = &queue;
 *     headers = job_admit(entrance, {content, form, headers});
 *
 * All functions raise. No locks.
 */
#ifndef QUEEN_MESSAGE_ENTRANCE_H
#define QUEEN_MESSAGE_ENTRANCE_H

#include "message/headers.h"
#include "message/printable.h"
#include "queue/queues.h"
#include "server/rights/rights.h"

namespace queen
{

/* Proof that a role may put jobs into a queue. Only the next functions make one. */
struct Entrance
{
	Oid role;
	Name name;
	const QueueRow *queue; /* the caller sets it once it has found the queue; a timer's need not exist */
};

/* For a function whose first argument is the queue. 42501. */
Entrance entrance_of_call(FunctionCallInfo fcinfo, Right right = Right::producer);

/* For a queue that is named elsewhere: the role must be allowed to call that function for it. 42501. */
Entrance entrance_of_role(Oid role, const char *function, Name queue, Right right = Right::producer);

/* Is the role only a producer of the queue? It then knows no jobs but those whose ids it was given. */
bool entrance_is_blind(const Entrance &entrance);

enum class JobOrigin
{
	sent,	  /* the role has written or changed it */
	imported, /* it keeps its producer */
	stored,	  /* it only moves, and keeps all its headers */
};

struct JobDraft
{
	Datum content; /* may be toasted */
	ValueForm form;
	Jsonb *headers; /* may be null */
	OwnHeaders own;
	JobOrigin origin;
	bool has_dedup_key;
	bool may_be_plain; /* in an encrypted queue: the content is stored already, or is the envelope of a group */
};

/* Check size and nesting (54000), and return the headers to store, which may be null. 22023 for bad reserved headers. */
Jsonb *job_admit(const Entrance &entrance, const JobDraft &draft);

} // namespace queen

#endif
