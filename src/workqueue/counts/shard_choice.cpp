/*
 * shard_choice.cpp: how many shards counts are spread over. See shard_choice.h.
 *
 * Never raises. Locks: a spinlock of the cache, to widen. Laid out in the postmaster; runs in every process.
 */
#include "workqueue/counts/shard_choice.h"

#include "server/memory/local_cache.h"
#include "server/memory/shared_cache.h"

namespace queen
{

namespace
{

struct Spread
{
	int16 shards;
};

/* Only queues with more than one shard need an entry: 4,096 in some 140 kB. */
using Spreads = SharedCache<Spread, 512, 8>;

/* Without preload. */
constinit LocalCache<Spread, 64> own_spreads = {};

} // namespace

void
shard_choice_init()
{
	Spreads::init("queen spread of counts");
}

int16
shard_choice_width(Oid install_id, int64 log_id)
{
	/* Any width is correct, and a lock here would be taken by every call on the queue. */
	const volatile Spread *spread =
		Spreads::exists() ? Spreads::peek({install_id, log_id, 0}) : own_spreads.find(log_id, install_id);
	const int16 shards = spread != nullptr ? spread->shards : (int16) 0;

	return Max(shards, (int16) 1);
}

int16
shard_choice_draw(Oid install_id, int64 log_id)
{
	/* not at random: two of eight processes would then collide at every other commit */
	return (int16) (my_proc_number() % shard_choice_width(install_id, log_id));
}

void
shard_choice_widen(Oid install_id, int64 log_id, int16 found)
{
	const auto widen = [&](Spread &spread) { spread.shards = Max(spread.shards, (int16) (2 * found)); };

	Assert(found > 0 && found <= max_shards && (found & (found - 1)) == 0);
	if (found == max_shards)
		return;
	if (!Spreads::exists())
		return widen(own_spreads.enter(log_id, install_id));
	/* the smallest spread is evicted, and its queue starts again at 1 */
	(void) Spreads::insert(
		{install_id, log_id, 0}, [](const Spread &spread) { return spread.shards; }, max_shards,
		[&](Spreads::Entry &entry, uint64) { widen(entry.value); });
}

} // namespace queen
