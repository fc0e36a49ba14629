/*
 * group_activity.h: when consumer groups were last used.
 *
 * A group's active_at is precise to a minute, and misses pops that roll back. Shared memory has the exact time, which the
 * clean-up copies to the row. Whatever is unknown counts as activity, so a group is never taken for idle too soon.
 */
#ifndef QUEEN_LOG_CATALOG_GROUP_ACTIVITY_H
#define QUEEN_LOG_CATALOG_GROUP_ACTIVITY_H

#include "log/catalog/groups.h"

namespace queen
{

/* The minimum interval between writes of active_at. Updating the row at every pop would bloat the table. */
inline constexpr int64 touch_interval = USECS_PER_MINUTE;

/* Called once by _PG_init. */
void group_activity_init();

/* The group is in use until this time, whether or not the transaction commits. Returns false without preload. */
bool group_activity_note(const GroupRow *group, TimestampTz until);

/*
 * For a consumer that sleeps without having written the row: a sleeping database would get no clean-up. A write that is
 * rolled back needs no request, since the rollback brings a keeper.
 */
void group_activity_request_save(const GroupRow *group);

/* This transaction writes a new active_at. */
void group_activity_written(int64 group_id, TimestampTz active_at);

/* The last use that the committed row lacks by touch_interval or more; otherwise DT_NOBEGIN. */
TimestampTz group_activity_unsaved(const GroupRow *group, TimestampTz now);

/* Is it certain that nobody has used the group after this time? */
bool group_is_idle(const GroupRow *group, TimestampTz since);

} // namespace queen

#endif
