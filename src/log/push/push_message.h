/*
 * push_message.h: adding a message to the push buffer, shared by all ways to push.
 *
 * All of these raise. The caller has called guard_push.
 */
#ifndef QUEEN_LOG_PUSH_PUSH_MESSAGE_H
#define QUEEN_LOG_PUSH_PUSH_MESSAGE_H

#include "log/push/push_buffer.h"
#include "message/arguments.h"

namespace queen
{

/* The buffered partition of the session's tenant. 42704 when its queue is not there and queen.auto_create is off. */
BufferedPartition *push_target(Name queue, Name partition);

/* Does the queue exist? Raises 42809 if it is not a log queue. Also tells its option record_producer. */
bool push_check_kind(Name queue, bool *record_producer);

/* Buffer a message under a new id, as push_buffer_add does. Raises 54000 if it is too large. */
core::Uuid push_message(BufferedPartition *target, uint64 ms, bool raw, const Jsonb *headers, const void *payload,
						Size size, const core::Uuid *key_hash, bool addressed = false);

/* Call after pushing. If the commit's flush has already begun, no other will follow, so this writes at once. */
void push_write_through();

} // namespace queen

#endif
