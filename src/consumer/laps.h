/*
 * laps.h: sharing a call's deliveries among the members of a set. README.md has the rules. All functions raise.
 */
#ifndef QUEEN_CONSUMER_LAPS_H
#define QUEEN_CONSUMER_LAPS_H

#include "consumer/queue_set.h"
#include "workqueue/take/take.h"

namespace queen
{

/* A member that may have work. */
struct Contender
{
	SetMember *member;
	int64 turn;	 /* the least comes first */
	uint32 draw; /* among equal turns */
};

/* The state of a call. Callers derive their own from it. */
struct Laps
{
	QueueSet *set;
	int64 most;
	bool in_order;
	/* Take up to share deliveries, and add them to count. Returns true if the member may have more. */
	bool (*take)(Laps *laps, SetMember *member, int64 share);
	LocalArray<Contender> contenders;
	int64 count;
	bool must_commit;
	bool alone;	 /* nothing more may be taken */
	bool passed; /* a message was skipped that must be delivered alone */
};

void laps_enter(Laps *laps, SetMember *member);

/* Each contender gets an equal share of what is lacking. What some leave goes to the others, in further laps. */
void laps_run(Laps *laps);

/* For take: find a member's work queue. Returns false if it was paused, dropped or replaced a moment ago. */
bool laps_find_work_queue(const Laps *laps, SetMember *member, QueueRow *queue);

/* For take: note what it has taken from a work queue, and return its result. */
bool laps_note_jobs(Laps *laps, SetMember *member, const TakeResult &taken, int64 share);

/* The member has had its turn, or with again, comes first in the next call. */
void laps_note_turn(const Laps *laps, SetMember *member, bool again = false);

} // namespace queen

#endif
