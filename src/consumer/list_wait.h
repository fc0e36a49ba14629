/*
 * list_wait.h: finding out which members of a list have work, and sleeping until one has. All functions raise.
 */
#ifndef QUEEN_CONSUMER_LIST_WAIT_H
#define QUEEN_CONSUMER_LIST_WAIT_H

#include "consumer/queue_set.h"
#include "server/transactions/shared_flush.h"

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
	SharedFlush *flush;		 /* null: each commit is flushed by itself */
	bool trusts_news;		 /* a work queue with news counts as ready, since a take is no dearer than a look */
};

/*
 * Returns the members that are ready, or have a new problem, in their order. Commits before it sleeps, and may return in a
 * new transaction that has no snapshot. The current memory context must outlive that.
 */
LocalArray<const SetMember *> list_wait(const ListWait *request);

/* For a caller that takes after each wait: set rest and trusts_news, after so many waits in a row that were in vain. */
void list_wait_pace(ListWait *wait, int64 vain_waits);

/* One look at a member, in the caller's transaction. */
bool member_is_ready(QueueSet *set, SetMember *member);

} // namespace queen

#endif
