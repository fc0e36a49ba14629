/*
 * kept_array.h: an array that is filled during a transaction and emptied at its end, when nothing may allocate.
 *
 * Only kept_array_reserve raises, for memory, before it changes anything. No locks.
 */
#ifndef QUEEN_SERVER_MEMORY_KEPT_ARRAY_H
#define QUEEN_SERVER_MEMORY_KEPT_ARRAY_H

#include "server/pg.h"

namespace queen
{

/* An array with room for `kept` items survives the transaction. Items may move at each reserve. */
template <typename T, uint32 kept>
struct KeptArray
{
	T *items;
	uint32 room;
	uint32 count;
};

/* Make room for more items. */
template <typename T, uint32 kept>
void
kept_array_reserve(KeptArray<T, kept> *array, uint32 more)
{
	uint32 wanted = Max(kept, array->room);

	Assert(IsTransactionState() && array->count <= array->room);
	if (array->count + more <= array->room)
		return;
	while (wanted < array->count + more)
		wanted *= 2;
	if (array->items == nullptr)
		array->items = (T *) MemoryContextAllocHuge(TopMemoryContext, sizeof(T) * (Size) wanted);
	else
		array->items = (T *) repalloc_huge(array->items, sizeof(T) * (Size) wanted);
	array->room = wanted;
}

/* The transaction has ended. */
template <typename T, uint32 kept>
void
kept_array_clear(KeptArray<T, kept> *array)
{
	array->count = 0;
	if (array->room > kept)
	{
		pfree(array->items);
		*array = {};
	}
}

/* A savepoint was released: give its items to the parent. They are the last ones, since the parent was suspended. */
template <typename T, uint32 kept>
void
kept_array_reparent(KeptArray<T, kept> *array, SubTransactionId self, SubTransactionId parent)
{
	Assert(parent < self);
	for (uint32 i = array->count; i > 0 && array->items[i - 1].sub == self; i--)
		array->items[i - 1].sub = parent;
}

/* A savepoint was rolled back: remove and return its last item, valid until the next reserve, or null. */
template <typename T, uint32 kept>
T *
kept_array_take(KeptArray<T, kept> *array, SubTransactionId self)
{
	/* the items of inner savepoints were removed, or handed to this one */
	Assert(array->count == 0 || array->items[array->count - 1].sub <= self);
	if (array->count == 0 || array->items[array->count - 1].sub != self)
		return nullptr;
	return &array->items[--array->count];
}

/* Savepoint callbacks for a TransactionParticipant that has no other state. */
template <auto &array>
void
kept_array_sub_committed(SubTransactionId self, SubTransactionId parent)
{
	kept_array_reparent(&array, self, parent);
}

template <auto &array>
void
kept_array_sub_aborted(SubTransactionId self)
{
	while (kept_array_take(&array, self) != nullptr)
		;
}

} // namespace queen

#endif
