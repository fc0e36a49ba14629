/*
 * retired_groups.h: expiry of groups, and deferred deletion of the cursors of deleted groups.
 */
#ifndef QUEEN_UPKEEP_RETIRED_GROUPS_H
#define QUEEN_UPKEEP_RETIRED_GROUPS_H

#include "log/catalog/groups.h"
#include "server/pg.h"

namespace queen
{

/* Record a group for the deletion of its cursors. Returns false if it is already recorded. */
bool retired_group_file(int64 log_id, int64 group_id);

/* Call after deleting a group's row: removes it from the hot-list, and has its cursors deleted later. */
void group_retire(const GroupRow *group);

/* Delete up to 1,000 expired groups, skipping locked ones. Returns false if it deleted none. Commit after it. */
bool groups_expire_step();

/*
 * Delete one retired group's cursors in up to 1,000 partitions, and its entry with the last of them. Returns false if
 * nothing is left, or the rest has to wait for other transactions. Never waits for a row. Commit after it.
 */
bool retired_groups_step();

} // namespace queen

#endif
