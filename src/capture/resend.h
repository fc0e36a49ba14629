/*
 * resend.h: the keeper sends a table's rows again, after their values have changed or for a group's rebuild.
 *
 * All functions raise, except resend_has_news.
 */
#ifndef QUEEN_CAPTURE_RESEND_H
#define QUEEN_CAPTURE_RESEND_H

#include "capture/notes.h"
#include "capture/pace.h"
#include "capture/row_walk.h"
#include "core/task_schedule.h"

namespace queen
{

/* The time of its note is that of its last progress. */
struct Resend
{
	CaptureNote note;
	const char *origin;		  /* the database and log in which its numbers mean something */
	const char *group;		  /* that is being rebuilt; null: all groups get the rows */
	LocalArray<int64> tables; /* that are left; the walk is in the first */
	LocalArray<int64> gaps;	  /* that the rebuild closes */
	int64 captures;			  /* that the queue had at the last turn */
	bool empties;			  /* the group has yet to be told to empty its copy */
	bool is_begun;
	RowWalk walk;
	int64 batches;	/* since the groups last caught up */
	LogPlace place; /* which they must reach before it goes on */
	Backlog backlog;
	const char *error; /* of the last attempt, or null */
};

/* Those of one queue, or of all for 0. */
LocalArray<Resend> resends_read(int64 queue_id);

/* Have the rows of a table sent to all groups, if its capture sends updates. */
void resend_request(const Capture &capture);

/* The keeper's task. */
bool resend_has_news();
core::Micros resend_step(core::Micros now);

} // namespace queen

#endif
