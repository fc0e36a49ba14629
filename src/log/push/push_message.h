/*
 * push_message.h: adding a message to the push buffer, shared by all ways to push.
 *
 * All of these raise. The caller has called guard_push.
 */
#ifndef QUEEN_LOG_PUSH_PUSH_MESSAGE_H
#define QUEEN_LOG_PUSH_PUSH_MESSAGE_H

#include "log/push/push_buffer.h"

namespace queen
{

/* The time for a message's id: Unix time in milliseconds. */
uint64 push_ms();

/* The buffered partition of the session's tenant. 42704 when its queue is not there and queen.auto_create is off. */
BufferedPartition *push_target(Name queue, Name partition);

/* Does the queue exist? Raises 42809 if it is not a log queue. */
bool push_check_kind(Name queue);

/* A new message id. */
core::Uuid push_mint_id(uint64 ms);

/* The argument messages: a JSON array. 22004, 22023; single: the function for a single message. */
Jsonb *push_messages_argument(FunctionCallInfo fcinfo, int argno, const char *single);

/* Walk the elements of a JSON array; the caller knows that there is a next one. */
JsonbIterator *elements_open(Jsonb *array);
JsonbValue next_element(JsonbIterator **elements);

/* An argument of a batch: an array with a string or null for each message, or null. what names one element. */
Jsonb *batch_keys_argument(FunctionCallInfo fcinfo, int argno, uint32 messages, const char *what = "dedup_key");

/* The key of message i, from the next element of that array. Returns false if that is null. */
bool batch_key_next(JsonbIterator **elements, uint32 i, Name *key, const char *what = "dedup_key");

/* 54000 when a message of that size is too large with its headers, which may be null. */
void push_check_size(Size size, const Jsonb *headers);

/* Buffer a message under a new id, as push_buffer_add does. Raises 54000 if it is too large. */
core::Uuid push_message(BufferedPartition *target, uint64 ms, bool raw, const Jsonb *headers, const void *payload,
						Size size, const core::Uuid *key_hash, bool addressed = false);

/* Call after pushing. If the commit's flush has already begun, no other will follow, so this writes at once. */
void push_write_through();

} // namespace queen

#endif
