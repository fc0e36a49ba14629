/*
 * encryption.h: a queue that has got an encrypted message refuses plain ones, so that a client that lacks the codec
 * cannot store a secret. All functions raise.
 */
#ifndef QUEEN_MESSAGE_ENCRYPTION_H
#define QUEEN_MESSAGE_ENCRYPTION_H

#include "message/printable.h"
#include "queue/queues.h"

namespace queen
{

/*
 * For each message that is sent. is_encrypted is the queue's option. Raises 55000 for a plain message if that is on, and
 * returns whether the message should turn it on.
 */
bool encryption_check(Name queue, bool is_encrypted, StoredValue content);

/* Turn the option on, unless somebody has set it. Returns false if the queue is missing. */
bool encryption_begin(const pg_uuid_t *tenant, Name queue);

} // namespace queen

#endif
