/*
 * loading.h: keeping background workers away while a session, such as pg_restore's, loads the extension's tables.
 *
 * The tables are incomplete until that session ends. A timer could create a queue that is about to be loaded, and
 * cleanup could delete a partition whose segments have not arrived yet.
 */
#ifndef QUEEN_SERVER_PROCESSES_LOADING_H
#define QUEEN_SERVER_PROCESSES_LOADING_H

#include "server/pg.h"

namespace queen
{

/* Pause this database's workers until the session ends. Waits for their current step. */
void loading_begin();

/* Block new loads until the transaction ends. Returns false at once if a load is in progress. */
bool loading_hold_off();

/* Is a load in progress in another session? */
bool loading_now();

/* Or in this one? */
bool loading_here();

} // namespace queen

#endif
