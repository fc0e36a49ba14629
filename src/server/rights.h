/*
 * rights.h: which queues a role may use.
 *
 * EXECUTE decides whether a role may call a function; queen.grant_producer() and its siblings can further limit it to
 * certain queues. This costs nothing until such a role exists. Rights are then cached until they change.
 */
#ifndef QUEEN_SERVER_RIGHTS_H
#define QUEEN_SERVER_RIGHTS_H

#include "server/errors.h"
#include "server/pg.h"

namespace queen
{

/* What a function does with a queue. An admin may do what the others may. */
enum class Right
{
	producer,
	consumer,
	admin,
};

/* Called once by _PG_init. */
void rights_init();

/*
 * Returns the first argument, checked like name_argument. Raises 42501 unless the current role has the right on that
 * queue, and on the group if one is given, whether or not they exist.
 */
Name queue_argument(FunctionCallInfo fcinfo, Right right, const Name *group = nullptr);

/* May the current role use the queue in that way? */
bool may_use_queue(FunctionCallInfo fcinfo, Right right, Name queue);

/* 42501 unless the current role may use all queues in that way, as that consumer group. */
void check_all_queues(FunctionCallInfo fcinfo, Right right, const Name *group);

} // namespace queen

#endif
