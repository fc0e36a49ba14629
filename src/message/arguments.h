/*
 * arguments.h: the ids, sizes and batches of messages, as push, enqueue and schedule take them.
 *
 * All of these raise. No locks.
 */
#ifndef QUEEN_MESSAGE_ARGUMENTS_H
#define QUEEN_MESSAGE_ARGUMENTS_H

#include "core/types.h"
#include "server/calls/errors.h"

namespace queen
{

/* The time for a message's id: Unix time in milliseconds. */
uint64 message_id_time();

/* A new message id. */
core::Uuid message_id_mint(uint64 ms);

/* When it was minted; DT_NOEND for an id that is not one of ours. */
TimestampTz message_id_minted_at(const core::Uuid &id);

/* An id that stands for a purge in the place of a job's. message_id_minted_at gives a time just after the purge. */
core::Uuid id_of_purge(TimestampTz at);

/* The argument messages: a JSON array. 22004, 22023; single: the function for a single message. */
Jsonb *messages_argument(FunctionCallInfo fcinfo, int argno, const char *single);

/* Walk the elements of a JSON array; the caller knows that there is a next one. */
JsonbIterator *elements_open(Jsonb *array);
JsonbValue elements_next(JsonbIterator **elements);

/* An argument of a batch: an array with a string or null for each message, or null. what names one element. */
Jsonb *batch_keys_argument(FunctionCallInfo fcinfo, int argno, uint32 messages, const char *what = "dedup_key");

/* The key of message i, from the next element of that array. Returns false if that is null. */
bool batch_key_next(JsonbIterator **elements, uint32 i, Name *key, const char *what = "dedup_key");

/* 54000 when a message of that size is too large with its headers, which may be null. */
void message_check_size(Size size, const Jsonb *headers);

} // namespace queen

#endif
