/*
 * dedup_lookup.h: checking dedup_keys at the push, against what is committed. The flush has the last word.
 */
#ifndef QUEEN_LOG_PUSH_DEDUP_LOOKUP_H
#define QUEEN_LOG_PUSH_DEDUP_LOOKUP_H

#include "log/push/dedup.h"
#include "log/push/push_buffer.h"

namespace queen
{

struct KeyLookup
{
	const BufferedPartition *partition; /* null: the message has no key, and nothing is set */
	PushKey key;

	/* the result */
	bool applies;  /* the key or its queue has a window; a new queue will have the default */
	bool is_error; /* it rejects duplicates with an error */
	bool taken;	   /* by a committed push within its window */
	KeyOwner owner;
};

/*
 * Look up the keys of a call, in any order and in any partitions of one queue. Pass them all at once: each partition
 * costs more than each key. Takes no key, and waits for no transaction. Raises.
 */
void dedup_look_up(std::span<KeyLookup> lookups);

} // namespace queen

#endif
