/*
 * list_wait.h: finding out which members of a list have work, and sleeping until one has. All functions raise.
 */
#ifndef QUEEN_CONSUMER_LIST_WAIT_H
#define QUEEN_CONSUMER_LIST_WAIT_H

#include "consumer/queue_set.h"

namespace queen
{

struct ListWait
{
	QueueSet *set;
	const char *routine; /* for errors */
	int64 timeout;
	bool is_function;		 /* which cannot commit */
	int64 rest;				 /* commit, and sleep for so long, before the first look */
	bool (*is_called_off)(); /* see WaitCalls */
};

/*
 * Returns the members that are ready, or have a new problem, in their order. Commits before it sleeps, and may return in a
 * new transaction that has no snapshot. The current memory context must outlive that.
 */
LocalArray<const SetMember *> list_wait(const ListWait *request);

/* One look at a member, in the caller's transaction. */
bool member_is_ready(QueueSet *set, SetMember *member);

} // namespace queen

#endif
