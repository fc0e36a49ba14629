/*
 * push_message.h: adding a message to the push buffer, shared by all ways to push.
 *
 * All of these raise. The caller has called guard_push.
 */
#ifndef QUEEN_LOG_PUSH_PUSH_MESSAGE_H
#define QUEEN_LOG_PUSH_PUSH_MESSAGE_H

#include "log/push/dedup_lookup.h"
#include "log/push/push_buffer.h"
#include "message/arguments.h"
#include "message/printable.h"
#include "queue/queues.h"

namespace queen
{

/* The buffered partition of the session's tenant. 42704 when its queue is not there and queen.auto_create is off. */
BufferedPartition *push_target(Name queue, Name partition, const char *kind_hint = hint_for_push);

/* Another partition of the same queue, later in the same call, which has checked the queue already. */
BufferedPartition *push_target_beside(const BufferedPartition *target, Name partition);

/* Does the queue exist? Raises 42809 if it is not a log queue. Also tells its options. */
bool push_check_kind(Name queue, QueueOptions *options, const char *kind_hint = hint_for_push);

/*
 * push_target for a capture, whose tenant need not be the session's. Writes to its table must not fail for a missing
 * name, so the flush creates any, even for PREPARE.
 */
BufferedPartition *push_target_of_capture(const pg_uuid_t *tenant, Name queue, Name partition);

/* Raises 42809 if that is a work queue. Returns its option record_producer. */
bool push_check_capture(BufferedQueue *queue);

/* A dedup_key, ready for dedup_look_up. */
KeyLookup push_key(const BufferedPartition *target, Name key, uint32 window_ms = 0);

/*
 * Was a key that has been looked up pushed before, in this transaction or by a committed one within the window? If so,
 * sets *earlier to that message's id, or raises if the queue rejects duplicates. False is not final: the commit may
 * still find the key taken.
 */
bool push_is_duplicate(const KeyLookup *lookup, Name key, core::Uuid *earlier);

/* See message/encryption.h. push_message does this itself. */
void push_check_encryption(BufferedQueue *queue, StoredValue content);

/* Buffer a message under a new id, as push_buffer_add does. Raises 54000 if it is too large. */
core::Uuid push_message(BufferedPartition *target, uint64 ms, bool raw, const Jsonb *headers, const void *payload,
						Size size, const PushKey *key, bool addressed = false);

/* Call after pushing. If the commit's flush has already begun, no other will follow, so this writes at once. */
void push_write_through();

} // namespace queen

#endif
