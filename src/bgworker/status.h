/*
 * status.h: the rows of queen.status() that say how the installation runs.
 */
#ifndef QUEEN_BGWORKER_STATUS_H
#define QUEEN_BGWORKER_STATUS_H

#include "server/memory/containers.h"

namespace queen
{

struct StatusItem
{
	const char *item;
	const char *state;
	const char *detail;
	const char *hint;
};

using StatusItems = LocalArray<StatusItem>;

/* Those whose cost does not depend on the number of queues. Raises. */
StatusItems status_of_installation();

} // namespace queen

#endif
