/*
 * containers.h: a typed hash table and a growing array in the memory of one process.
 *
 * Both are plain structs that are freed with their memory context. Raises for memory only. No locks.
 */
#ifndef QUEEN_SERVER_MEMORY_CONTAINERS_H
#define QUEEN_SERVER_MEMORY_CONTAINERS_H

#include "server/pg.h"

namespace queen
{

/* The server's hash table. Key is Entry's first member and has no padding. Entries do not move. */
template <typename Entry, typename Key = int64>
struct LocalHash
{
	HTAB *table; /* null until it is created */

	void
	create(const char *name, MemoryContext context = CurrentMemoryContext, HashValueFunc hash = nullptr)
	{
		HASHCTL control = {};

		control.keysize = sizeof(Key);
		control.entrysize = sizeof(Entry);
		control.hcxt = context;
		control.hash = hash;
		table = hash_create(name, 256, &control, HASH_ELEM | (hash ? HASH_FUNCTION : HASH_BLOBS) | HASH_CONTEXT);
	}

	void
	destroy()
	{
		hash_destroy(table);
		table = nullptr;
	}

	Entry *
	find(const Key &key) const
	{
		return table == nullptr ? nullptr : (Entry *) hash_search(table, &key, HASH_FIND, nullptr);
	}

	/* Find an entry, or add one whose other members have their defaults. */
	Entry *
	enter(const Key &key)
	{
		bool found;
		auto *entry = (Entry *) hash_search(table, &key, HASH_ENTER, &found);

		if (!found)
			*entry = {key};
		return entry;
	}

	void
	remove(const Key &key)
	{
		(void) hash_search(table, &key, HASH_REMOVE, nullptr);
	}

	/* Call visit(entry) for each entry, in no order. It may remove that entry. */
	template <typename Visit>
	void
	each(Visit visit) const
	{
		HASH_SEQ_STATUS scan;

		if (table == nullptr)
			return;
		hash_seq_init(&scan, table);
		while (auto *entry = (Entry *) hash_seq_search(&scan))
			visit(entry);
	}
};

/* All zero is an empty array. Items move when it grows or is sorted. */
template <typename T>
struct LocalArray
{
	T *items;
	int count;
	int capacity;

	T *
	begin() const
	{
		return items;
	}

	T *
	end() const
	{
		return items + count;
	}

	/* The array stays in the context of its first allocation. */
	void
	reserve(int wanted, MemoryContext context = CurrentMemoryContext)
	{
		const Size size = sizeof(T) * (Size) wanted;

		if (items != nullptr && wanted <= capacity)
			return;
		items = (T *) (items == nullptr ? MemoryContextAllocHuge(context, size) : repalloc_huge(items, size));
		capacity = wanted;
	}

	/* item must not be in this array, which may move. */
	T *
	append(const T &item)
	{
		if (count == capacity)
			reserve(Max(capacity * 2, 16));
		items[count] = item;
		return &items[count++];
	}

	/* A stable sort by an integer member. Items may be large, so it sorts their keys and then copies each item once. */
	template <typename Item, typename Key>
	void
	sort_by(Key Item::*member)
	{
		struct Rank
		{
			int64 key;
			int index;
		};
		auto *ranks = (Rank *) palloc_extended(sizeof(Rank) * (Size) count, MCXT_ALLOC_HUGE);
		bool in_order = true;

		for (int i = 0; i < count; i++)
		{
			ranks[i] = {items[i].*member, i};
			in_order &= i == 0 || ranks[i - 1].key <= ranks[i].key;
		}
		if (!in_order)
		{
			LocalArray sorted = {};

			qsort(ranks, (size_t) count, sizeof(Rank), [](const void *left, const void *right) {
				const Rank *a = (const Rank *) left;
				const Rank *b = (const Rank *) right;

				return a->key == b->key ? a->index - b->index : a->key < b->key ? -1 : 1;
			});
			sorted.reserve(count, GetMemoryChunkContext(items));
			for (int i = 0; i < count; i++)
				sorted.append(items[ranks[i].index]);
			pfree(items);
			*this = sorted;
		}
		pfree(ranks);
	}
};

} // namespace queen

#endif
