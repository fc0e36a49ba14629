/*
 * queue_list.h: the arguments of wait_any and dequeue_any that name queues. Raises.
 *
 * A session remembers the sets of its last few lists, so that a call with the same arrays starts from what the last one
 * knew.
 */
#ifndef QUEEN_CONSUMER_QUEUE_LIST_H
#define QUEEN_CONSUMER_QUEUE_LIST_H

#include "consumer/queue_set.h"

namespace queen
{

struct QueueList
{
	QueueSet *set; /* holds this struct */
	pg_uuid_t tenant;
	bool has_groups;
	bool is_limited; /* the role of the last call could use only some queues */
	ArrayType *queues;
	ArrayType *groups; /* null: the default group for all */
};

/*
 * Check the argument queues, which is the first, the role's rights, and with has_groups the second argument,
 * consumer_groups. The list then belongs to the current memory context, so an error frees it.
 */
QueueList *queue_list_open(FunctionCallInfo fcinfo, bool has_groups);

/* Remember the list for later calls. */
void queue_list_close(QueueList *list);

} // namespace queen

#endif
