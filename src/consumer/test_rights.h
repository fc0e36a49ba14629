/*
 * test_rights.h: who may take messages as a test. See "Tests" in README.md. Raises.
 */
#ifndef QUEEN_CONSUMER_TEST_RIGHTS_H
#define QUEEN_CONSUMER_TEST_RIGHTS_H

#include "server/calls/errors.h"
#include "server/memory/containers.h"

namespace queen
{

struct TestedQueue
{
	const pg_uuid_t *tenant;
	Name name;
};

/* Is the current role an admin of all these queues? If not, warns if an ordinary call may deliver less than a test. */
bool test_is_allowed(const LocalArray<TestedQueue> &queues);

} // namespace queen

#endif
