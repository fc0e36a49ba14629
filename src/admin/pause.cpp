/*
 * pause.cpp: queen.pause and resume.
 *
 * Raises. Waits for and locks the row of the queue or group.
 */
#include "log/catalog/groups.h"
#include "queue/queues.h"
#include "server/calls/call_site.h"
#include "server/calls/errors.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

static Datum
set_paused(FunctionCallInfo fcinfo, bool paused)
{
	Name queue_name = queue_argument(fcinfo, Right::admin);
	QueueRow queue;
	bool changed;

	if (!has_filter(fcinfo, 1, "consumer_group"))
		changed = queue_set_paused(setting_tenant(), queue_name, paused);
	else
	{
		Name group_name = name_argument(fcinfo, 1, "consumer_group");

		queue_get_log(setting_tenant(), queue_name, hint_for_groups, &queue);
		changed = group_set_paused(queue.name, queue.queue_id, group_name, paused);
	}
	return BoolGetDatum(changed);
}

/* queen.pause(queue, consumer_group) returns boolean */
SQL_FUNCTION(queen_pause)
{
	guard_write("queen.pause()");
	return set_paused(fcinfo, true);
}

/* queen.resume(queue, consumer_group) returns boolean */
SQL_FUNCTION(queen_resume)
{
	guard_write("queen.resume()");
	return set_paused(fcinfo, false);
}

} // namespace queen
