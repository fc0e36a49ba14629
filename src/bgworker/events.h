/*
 * events.h: hooks that tell the background processes about changes to extensions and databases.
 */
#ifndef QUEEN_BGWORKER_EVENTS_H
#define QUEEN_BGWORKER_EVENTS_H

#include "server/transactions/xact.h"

namespace queen
{

extern const TransactionParticipant events_participant;

/* Called once by _PG_init. Installs the hooks if queen is preloaded. */
void events_init();

} // namespace queen

#endif
