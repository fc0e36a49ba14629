/*
 * pool.h: the hot-list's pool in shared memory, and what the core is handed: time, owners, keys.
 *
 * There is a pool when the library is preloaded and queen.hotlist_size is not 0. Nothing here raises but pool_init.
 */
#ifndef QUEEN_HOTLIST_POOL_H
#define QUEEN_HOTLIST_POOL_H

#include "core/hotlist/hotlist.h"
#include "server/pg.h"

namespace queen
{

/* The pool's handle. Its member pool is null if there is none. */
const core::hotlist::Hotlist &hotlist();

inline bool
hotlist_exists()
{
	return hotlist().pool != nullptr;
}

/* The number of rings that fit. Works before shared memory exists. */
uint32 hotlist_rings();

/* The most candidates that one take may ask for. */
inline constexpr uint32 hotlist_max_taken = 64;

/* The listener for candidates that become ready. */
const core::hotlist::Listener &hotlist_listener();

/* This transaction as the owner of check-outs, and whether an owner's transaction still runs. */
core::hotlist::Owner hotlist_owner();
bool hotlist_owner_alive(core::hotlist::Owner owner) noexcept;

/* Keys in this database. */
core::hotlist::QueueKey hotlist_queue_key(Oid install_id, int64 queue_id);
core::hotlist::RingKey hotlist_ring_key(Oid install_id, int64 queue_id, int64 group_id);

/* Why a pop that names no partition read the tables instead of a ring. */
enum class Fallback : int
{
	off,		 /* queen.hotlist */
	uncommitted, /* the queue or the group is this transaction's own */
	full,		 /* no room for the ring */
	cold,		 /* another session walks for it, and nothing is ready */
	count,
};
void count_fallback(Fallback fallback);
uint64 fallbacks(Fallback fallback);
void reset_fallbacks();

/* The state of hotlist_upkeep(), shared by all databases. Requires a pool. */
struct HotlistUpkeep
{
	std::atomic<int64> logged_at;
	std::atomic<uint64> logged_walks;
	std::atomic<int64> swept_at;
};
HotlistUpkeep *hotlist_upkeep_state();

/* Called once by _PG_init, after settings_init. */
void pool_init();

} // namespace queen

#endif
