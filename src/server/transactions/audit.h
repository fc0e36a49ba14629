/*
 * audit.h: lines in the server's log for what destroys messages.
 *
 * Our calls are SELECTs that write without the executor, so neither log_statement = mod nor pgaudit records them.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_AUDIT_H
#define QUEEN_SERVER_TRANSACTIONS_AUDIT_H

#include "server/calls/errors.h"

namespace queen
{

/*
 * Quote the names in an action with json_string, so that they can forge neither a line nor a part of one.
 *
 * Log 'role "R" ACTION queue "Q"' when the transaction commits. Consecutive equal lines are merged, and their counts added. The
 * action must contain nothing of a message or of the criteria. Raises.
 */
void audit_queue(const char *action, Name queue, int64 count = 0);

/* The same for an action on all queues of all tenants. */
void audit_database(const char *action);

} // namespace queen

#endif
