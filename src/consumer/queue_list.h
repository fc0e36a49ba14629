/*
 * queue_list.h: the arguments that name many queues. Raises.
 *
 * A session remembers the sets of its last few lists, so that a call with the same arrays starts from what the last one
 * knew.
 */
#ifndef QUEEN_CONSUMER_QUEUE_LIST_H
#define QUEEN_CONSUMER_QUEUE_LIST_H

#include "consumer/queue_set.h"

namespace queen
{

enum class ListUse
{
	dequeue, /* it has no groups */
	wait,
	worker, /* a queue with a group must be a log, and any other a work queue */
	worker_of_any_kind,
};

struct QueueList
{
	QueueSet *set; /* holds this struct */
	pg_uuid_t tenant;
	ListUse use;
	bool is_limited; /* the role of the last call could use only some queues */
	ArrayType *queues;
	ArrayType *groups; /* null: the default group for all */
};

/*
 * Check the arguments queues and consumer_groups, by default the call's first two, and the role's rights. The list then belongs to the
 * current memory context, so an error frees it.
 */
QueueList *queue_list_open(FunctionCallInfo fcinfo, ListUse use, const NullableDatum *arguments = nullptr);

/* Check the rights again. For a worker, a missing one is its member's problem, and no error. */
void queue_list_check_rights(FunctionCallInfo fcinfo, QueueList *list);

/* Remember the list for later calls. */
void queue_list_close(QueueList *list);

} // namespace queen

#endif
