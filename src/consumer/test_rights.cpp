/*
 * test_rights.cpp: who may take messages as a test. See test_rights.h.
 *
 * Raises. Locks: AccessShareLock on queen.queues. Runs in backends.
 */
#include "consumer/test_rights.h"

#include "limits/admission.h"
#include "log/push/flush.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

bool
is_admin_of(const TestedQueue &queue)
{
	return role_may_call(GetUserId(), "drop_queue", Right::admin, queue.name);
}

bool
needs_test_mode(const TestedQueue &queue)
{
	QueueRow row;

	return has_unwritten_pushes(queue.tenant, queue.name) ||
		   (queue_find(queue.tenant, queue.name, &row) && limits_of(&row).count_rates());
}

} // namespace

bool
test_is_allowed(const LocalArray<TestedQueue> &queues)
{
	const TestedQueue *foreign = std::find_if_not(queues.begin(), queues.end(), is_admin_of);

	if (foreign == queues.end())
		return true;
	if (std::any_of(queues.begin(), queues.end(), needs_test_mode))
		ereport(WARNING, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
						  errmsg("option \"test\" is ignored without the admin privilege for queue \"%s\"",
								 name_to_cstring(foreign->name)),
						  errdetail("Rate limits apply, and what this transaction has pushed is not delivered."),
						  errhint("In a database for tests, call queen.grant_admin() for this role.")));
	return false;
}

} // namespace queen
