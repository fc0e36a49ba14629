/*
 * shard_choice.h: how many shards a work queue's counts are spread over. README.md says when and why that grows.
 *
 * A hint, in shared memory of a fixed size; without preload each process has its own. Never raises.
 */
#ifndef QUEEN_WORKQUEUE_COUNTS_SHARD_CHOICE_H
#define QUEEN_WORKQUEUE_COUNTS_SHARD_CHOICE_H

#include "server/pg.h"

namespace queen
{

/* Part of the stored layout: a message's shard is always below this. README.md has the measurements. */
inline constexpr int16 max_shards = 32;

/* Called once by _PG_init. */
void shard_choice_init();

/* The number of shards in use, a power of two. */
int16 shard_choice_width(Oid install_id, int64 log_id);

/* The shard in which this process counts its changes to a log. */
int16 shard_choice_draw(Oid install_id, int64 log_id);

/* The caller had to wait when the spread was `found`. Double it, unless another process has done so since. */
void shard_choice_widen(Oid install_id, int64 log_id, int16 found);

} // namespace queen

#endif
