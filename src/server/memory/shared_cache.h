/*
 * shared_cache.h: a set-associative table of fixed size in shared memory, for entries that may be evicted.
 *
 * Without preload there is no table: lookups find nothing, and insertions do nothing. Nothing here raises or allocates.
 * Callbacks run under the spinlock of a set, so they must take a few instructions only.
 */
#ifndef QUEEN_SERVER_MEMORY_SHARED_CACHE_H
#define QUEEN_SERVER_MEMORY_SHARED_CACHE_H

#include "server/memory/shared_memory.h"

namespace queen
{

/* Within the current database. */
struct CacheKey
{
	Oid install_id; /* own_install_id(): ids start over when the extension is created again */
	int64 id;
	int64 sub_id;

	bool operator==(const CacheKey &) const = default;
};

/* There is one table for each type of Value. */
template <typename Value, uint32 set_count, uint32 ways>
class SharedCache
{
  public:
	static constexpr uint32 capacity = set_count * ways;

	struct Entry
	{
		Oid database; /* invalid: the entry is free; a callback may free it with "entry = {}" */
		Oid install_id;
		int64 id;
		int64 sub_id;
		Value value;
	};

	/* Called once by _PG_init. */
	static void
	init(const char *name)
	{
		static constinit SharedPart part = {nullptr, sizeof(Memory), lay_out, attach_to<memory>,
											[](Oid database) { forget(database, InvalidOid); }};

		part.name = name;
		shared_memory_join(&part);
	}

	static bool
	exists()
	{
		return memory != nullptr;
	}

	/* Call visit(entry) if the key has one. Returns whether it has. */
	template <typename Visit>
	static bool
	find(const CacheKey &key, Visit visit)
	{
		return access(
			key, [](Set *) -> Entry * { return nullptr; }, [&](Entry &entry, uint64) { visit(entry); });
	}

	/* The key's value, or null, without a lock. Only for hints: at any time it may be zeroed, or become another key's. */
	static const volatile Value *
	peek(const CacheKey &key)
	{
		const Entry *entry = exists() ? entry_of(set_of(key), key) : nullptr;

		return entry != nullptr ? &entry->value : nullptr;
	}

	/*
	 * Call visit(entry, serial), inserting a zeroed entry if necessary. serial is 0 for an existing entry, and
	 * otherwise a number that no earlier entry of the key had. In a full set, the entry with the least worth(value) is
	 * evicted, equal ones in turn. Returns false if all are worth more than `most`.
	 */
	template <typename Worth, typename Visit>
	static bool
	insert(const CacheKey &key, Worth worth, int64 most, Visit visit)
	{
		return access(
			key, [&](Set *set) { return make_room(set, worth, most); }, visit);
	}

	template <typename Visit>
	static void
	insert(const CacheKey &key, Visit visit)
	{
		(void) insert(
			key, [](const Value &) { return 0; }, 0, visit);
	}

	/* Call visit(key, value) with a copy of each entry of these tables. This callback runs without a lock, and may raise. */
	template <typename Visit>
	static void
	each(Oid install_id, Visit visit)
	{
		for (uint32 i = 0; exists() && i < set_count; i++)
		{
			Entry entries[ways];

			SpinLockAcquire(&memory->sets[i].lock);
			memcpy(entries, memory->sets[i].entries, sizeof(entries));
			SpinLockRelease(&memory->sets[i].lock);
			for (const Entry &entry : entries)
				if (entry.database == MyDatabaseId && entry.install_id == install_id)
					visit(CacheKey{install_id, entry.id, entry.sub_id}, entry.value);
		}
	}

	/* Free the entries of a database's tables; of all of them if tables is invalid. */
	static void
	forget(Oid database, Oid install_id)
	{
		Assert(OidIsValid(database));
		for (uint32 i = 0; exists() && i < set_count; i++)
		{
			SpinLockAcquire(&memory->sets[i].lock);
			for (Entry &entry : memory->sets[i].entries)
				if (entry.database == database && (entry.install_id == install_id || !OidIsValid(install_id)))
				{
					entry = {};
					memory->sets[i].used--;
				}
			SpinLockRelease(&memory->sets[i].lock);
		}
	}

	/* Add up statistics, without locks. */
	static void
	count(int64 *used, int64 *evicted)
	{
		if (!exists())
			return;
		for (const Set &set : memory->sets)
		{
			*evicted += set.evicted;
			*used += set.used;
		}
	}

  private:
	struct Set
	{
		slock_t lock;
		uint8 victim;
		uint8 used; /* most sets are empty, and then need not be read */
		uint64 inserted;
		int64 evicted;
		Entry entries[ways];
	};

	struct Memory
	{
		Set sets[set_count];
	};

	static inline constinit Memory *memory = nullptr;

	static void
	lay_out(void *start)
	{
		memset(start, 0, sizeof(Memory));
		for (Set &set : ((Memory *) start)->sets)
			SpinLockInit(&set.lock);
	}

	static Set *
	set_of(const CacheKey &key)
	{
		const uint32 hash = hash_combine(murmurhash32((uint32) key.id / 16), murmurhash32((uint32) key.sub_id));

		/* the jobs of a batch get adjacent sets, which the processor fetches ahead */
		return &memory->sets[(hash_combine(hash, hash_combine(key.install_id, MyDatabaseId)) + (uint32) key.id) %
							 set_count];
	}

	static Entry *
	entry_of(Set *set, const CacheKey &key)
	{
		if (set->used == 0)
			return nullptr;
		for (Entry &entry : set->entries)
			if (entry.id == key.id && entry.sub_id == key.sub_id && entry.install_id == key.install_id &&
				entry.database == MyDatabaseId)
				return &entry;
		return nullptr;
	}

	template <typename Worth>
	static Entry *
	make_room(Set *set, Worth worth, int64 most)
	{
		Entry *victim = nullptr;

		for (uint32 i = 0; i < ways; i++)
		{
			Entry *entry = &set->entries[(set->victim + i) % ways];

			if (!OidIsValid(entry->database))
				return entry;
			if (victim == nullptr ? worth(entry->value) <= most : worth(entry->value) < worth(victim->value))
				victim = entry;
		}
		if (victim != nullptr)
		{
			set->victim = (uint8) (victim - set->entries + 1);
			set->evicted++;
		}
		return victim;
	}

	template <typename Room, typename Visit>
	static bool
	access(const CacheKey &key, Room room, Visit visit)
	{
		Entry *found;
		uint64 serial = 0;
		Set *set;

		if (!exists() || !OidIsValid(MyDatabaseId))
			return false;
		set = set_of(key);
		SpinLockAcquire(&set->lock);
		found = entry_of(set, key);
		if (found == nullptr && (found = room(set)) != nullptr)
		{
			set->used += !OidIsValid(found->database);
			*found = {MyDatabaseId, key.install_id, key.id, key.sub_id, {}};
			serial = ++set->inserted;
		}
		if (found != nullptr)
		{
			visit(*found, serial);
			set->used -= !OidIsValid(found->database);
		}
		Assert(set->used <= ways);
		SpinLockRelease(&set->lock);
		return found != nullptr;
	}
};

} // namespace queen

#endif
