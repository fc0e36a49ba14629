/*
 * rights.h: which queues a role may use.
 *
 * EXECUTE decides whether a role may call a function; queen.grant_producer() and its siblings can further limit it to
 * certain queues. Rights are cached until they change.
 */
#ifndef QUEEN_SERVER_RIGHTS_RIGHTS_H
#define QUEEN_SERVER_RIGHTS_RIGHTS_H

#include "server/calls/errors.h"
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
 * The extension's function of that name, or InvalidOid. Its schema is queen or queen_internal; until the update from
 * 1.4, anybody may have created the latter.
 */
Oid find_own_function(const char *name);

/*
 * Returns the first argument, checked like name_argument. Raises 42501 unless the current role has the right on that
 * queue, and on the group if one is given, whether or not they exist. Without a group, a grant for one group counts
 * only for the functions that rights.cpp lists.
 */
Name queue_argument(FunctionCallInfo fcinfo, Right right, const Name *group = nullptr);

/* The same check for a queue that is named elsewhere. */
void check_queue_right(FunctionCallInfo fcinfo, Right right, Name queue, const Name *group);

/* May the current role use the queue in that way? */
bool may_use_queue(FunctionCallInfo fcinfo, Right right, Name queue, const Name *group = nullptr);

/* May the current role see the rows of this consumer group? Rows of no group need a grant for the whole queue. */
bool may_see_group(FunctionCallInfo fcinfo, Name queue, const char *group);

/* May a role call that function of ours, which needs this right, for the queue? */
bool role_may_call(Oid role, const char *function, Right right, Name queue, const Name *group = nullptr);

/* Does it have EXECUTE on a function that is not about single queues? */
bool role_may_call(Oid role, const char *function);

/* may_use_queue for all queues, including future ones. */
bool may_use_all_queues(FunctionCallInfo fcinfo, Right right);

/*
 * The role to which the right to call another of our functions for this queue was granted: the current role, or else
 * one whose privileges it has. InvalidOid if there is none.
 */
Oid grantee_for(const char *function, Right right, Name queue);

/* 42501 unless the current role may use all queues in that way, as that consumer group. */
void check_all_queues(FunctionCallInfo fcinfo, Right right, const Name *group);

/* For functions that take a receipt: 42501 unless the current role may consume from some work queue. */
void check_receipt_right(FunctionCallInfo fcinfo);

/* 42501: the current role has only a grant for a consumer group. */
[[noreturn]] void raise_work_queue_denied();

/*
 * Until the update from 1.4, PUBLIC may call stat_queue_states and stat_group_states. Raises 42501 unless the current
 * role may call stat_queues or stat_groups, whose privileges count in their place.
 */
void check_released_right(FunctionCallInfo fcinfo);

/* Does the current role call this function of statistics for all tenants, and not as an admin? */
bool sees_all_statistics(FunctionCallInfo fcinfo);

/* The tenant that such a function reports on, or null for all. An admin may name only its own (42501). */
const pg_uuid_t *statistics_tenant_argument(FunctionCallInfo fcinfo, int argno);

/*
 * Ends a function that has materialized statistics whose first columns are tenant and queue. If the current role calls
 * it as an admin, removes the rows of other tenants, and of queues that its grants do not cover.
 */
Datum keep_visible_statistics(FunctionCallInfo fcinfo);

} // namespace queen

#endif
