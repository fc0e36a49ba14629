/*
 * keeper_presence.h: does this database have a keeper? If so, backends leave shared chores to it, and can wake it.
 *
 * In shared memory, so it needs preload. Only keeper_presence_init raises.
 */
#ifndef QUEEN_SERVER_PROCESSES_KEEPER_PRESENCE_H
#define QUEEN_SERVER_PROCESSES_KEEPER_PRESENCE_H

#include "server/pg.h"

namespace queen
{

/* Costs two loads, unless a keeper has started or exited since the last call. */
bool keeper_is_present();

/* Background workers that run, of all kinds. */
int worker_slots_taken();

/* Is queen preloaded, but no keeper can start here because max_worker_processes is reached? */
bool keeper_lacks_slot();

/* A keeper has started, or exited (InvalidOid). slot is its index among the workers, below max_worker_processes. */
void keeper_presence_set(int slot, Oid database);

/* Wake the keeper of this database, if there is one. */
void keeper_wake();

/* src/bgworker supplies the function that wakes a keeper. */
void keeper_presence_set_waker(void (*ring)(Oid database));

/* Called once by _PG_init. */
void keeper_presence_init();

} // namespace queen

#endif
