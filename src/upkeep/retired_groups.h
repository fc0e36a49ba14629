/*
 * retired_groups.h: groups that expire, and the deletion of the cursors of those that are gone, in bounded pieces.
 */
#ifndef QUEEN_UPKEEP_RETIRED_GROUPS_H
#define QUEEN_UPKEEP_RETIRED_GROUPS_H

#include "log/names/groups.h"
#include "server/pg.h"

namespace queen
{

/* File a group for the deletion of its cursors. False when it is filed already. */
bool retired_group_file(int64 log_id, int64 group_id);

/* This transaction has deleted the group's row: all that is known of it goes along, and its cursors later. */
void group_retire(const GroupRow *group);

/* Delete up to 1,000 groups that have expired. False when there is none that nobody is at. Never waits. Commit after each call. */
bool groups_expire_step();

/*
 * Delete the cursors of one retired group in up to 1,000 partitions, and the group's filing with the last of them. False
 * when there is nothing to do now: none is left, or what is left waits for transactions to end. Never waits for a row.
 * Commit after each call.
 */
bool retired_groups_step();

} // namespace queen

#endif
