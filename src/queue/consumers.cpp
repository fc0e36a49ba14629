/*
 * consumers.cpp: which sessions consume what. See consumers.h.
 *
 * Raises for memory, but never at the end of a transaction. Locks: the spinlock of a chunk, which only its session and
 * readers take; that of the pool, when a session needs another chunk or ends. Laid out in the postmaster; runs in
 * backends.
 */
#include "queue/consumers.h"

#include "server/memory/kept_array.h"
#include "server/own_worker.h"
#include "server/processes/growing_array.h"
#include "server/settings.h"
#include "server/sizes.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

constexpr int chunk_entries = 16;

/* More than one pop can take. */
constexpr uint32 remembered_leases = 1024;
constexpr int pid_bits = 24;

/* An entry that has not been used for this long makes way for a new one, even while there is room. */
constexpr int64 stale_after = USECS_PER_HOUR;

/* Entries of one session. Each process number has a chunk of its own, so that no session can crowd out the others. */
struct alignas(PG_CACHE_LINE_SIZE) Chunk
{
	slock_t lock;
	Oid database;
	Oid install_id;
	int used;
	int number;
	int next_free;
	ConsumerEntry entries[chunk_entries];
};

/* Protected by the lock of the chunk with the same number, except for the leases. */
struct Session
{
	TimestampTz overflowed_at; /* DT_NOEND: in a wait that is still going on */
	MissingQueue missing;
	std::atomic<uint32> lease_count;
	std::atomic<uint64> leases[remembered_leases]; /* key and pid */
};

struct ConsumersShared
{
	slock_t lock;
	int touched; /* chunks from here on were never used, and take no physical memory */
	int free;	 /* 0: none, since that chunk is never in the pool */
	ArrayExtents chunks;
	Session *sessions; /* all processes map the memory at the same address */
};

constinit ConsumersShared *consumers_memory = nullptr;
constinit GrowingArray<Chunk> chunks = {};

struct PlaceKey
{
	int64 queue_id;
	int64 group_id;
};

/* Where one of this session's entries is. */
struct Place
{
	PlaceKey key;
	Chunk *chunk;
	ConsumerEntry *entry;
	Place *next_waiting;
};

struct Taken
{
	Place *place;
	int64 count;
	SubTransactionId sub;
};

struct Own
{
	Oid install_id;
	LocalArray<Chunk *> chunks;
	LocalHash<Place, PlaceKey> places;
	Place missing;
	int hand; /* the next entry to consider for reuse */
	TimestampTz wait_began;
	SubTransactionId wait_sub; /* invalid: it is not waiting */
	Place *waiting;
	uint64 worker;
};

constinit Own own = {};
constinit KeptArray<Taken, 16> takes = {};

int
chunks_for(int entries)
{
	return MaxBackends + (entries + chunk_entries - 1) / chunk_entries;
}

Size
measure_consumers()
{
	return CACHELINEALIGN(sizeof(ConsumersShared)) +
		   sizeof(Chunk) * chunks_for(size_reserved(&setting_state_consumers)) + sizeof(Session) * MaxBackends;
}

void
lay_out_consumers(void *at)
{
	ConsumersShared *shared = (ConsumersShared *) memset(at, 0, sizeof(ConsumersShared));
	char *start = (char *) at + CACHELINEALIGN(sizeof(ConsumersShared));

	SpinLockInit(&shared->lock);
	shared->sessions = (Session *) shared->chunks.lay_out(
		start, sizeof(Chunk), chunks_for(size_reserved(&setting_state_consumers)), chunks_for(setting_state_consumers));
	for (; shared->touched < MaxBackends; shared->touched++)
	{
		Chunk *chunk = (Chunk *) start + shared->touched;

		memset(chunk, 0, offsetof(Chunk, entries));
		SpinLockInit(&chunk->lock);
		shared->sessions[shared->touched].lease_count = 0;
	}
}

void
attach(void *at)
{
	consumers_memory = (ConsumersShared *) at;
	chunks.attach(&consumers_memory->chunks);
}

template <typename Use>
void
with_chunk(Chunk *chunk, Use use)
{
	SpinLockAcquire(&chunk->lock);
	use();
	SpinLockRelease(&chunk->lock);
}

Session *
own_session()
{
	Assert(my_proc_number() < MaxBackends);
	return &consumers_memory->sessions[my_proc_number()];
}

void
add_chunk(Chunk *chunk)
{
	own.chunks.append(chunk);
	with_chunk(chunk, [&] {
		chunk->database = MyDatabaseId;
		chunk->install_id = own.install_id;
	});
}

/* Null if the pool is empty, or this process has not mapped its next chunk. */
Chunk *
take_chunk()
{
	Chunk *chunk = nullptr;

	SpinLockAcquire(&consumers_memory->lock);
	if (consumers_memory->free != 0 && consumers_memory->free < chunks.capacity)
	{
		chunk = &chunks[consumers_memory->free];
		consumers_memory->free = chunk->next_free;
	}
	else if (consumers_memory->touched < chunks.capacity)
	{
		chunk = (Chunk *) memset(&chunks[consumers_memory->touched], 0, offsetof(Chunk, entries));
		chunk->number = consumers_memory->touched++;
		SpinLockInit(&chunk->lock);
	}
	SpinLockRelease(&consumers_memory->lock);
	return chunk;
}

/* Returns false if the pool is empty. */
bool
grow(bool may_enlarge)
{
	constexpr int64 pause_after_refusal = 10 * USECS_PER_SEC;
	Chunk *chunk;

	own.chunks.reserve(own.chunks.count + 1);
	while ((chunk = take_chunk()) == nullptr)
		if (!may_enlarge || !chunks.grow(pause_after_refusal))
			return false;
	add_chunk(chunk);
	return true;
}

void
consumers_ended(bool committed)
{
	for (uint32 i = 0; i < takes.count; i++)
		with_chunk(takes.items[i].place->chunk, [&] { takes.items[i].place->entry->uncommitted = 0; });
	kept_array_clear(&takes);
	/* queen.wait() commits while it waits */
	if (!committed)
		consumer_wait_end();
}

void
consumers_sub_aborted(SubTransactionId self)
{
	while (const Taken *taken = kept_array_take(&takes, self))
		with_chunk(taken->place->chunk, [&] { taken->place->entry->uncommitted -= taken->count; });
	if (own.wait_sub >= self)
		consumer_wait_end();
}

/* Give up all entries. */
void
leave()
{
	own.waiting = nullptr;
	takes.count = 0;
	for (Chunk *chunk : own.chunks)
	{
		with_chunk(chunk, [&] {
			chunk->database = InvalidOid;
			chunk->used = 0;
		});
		if (chunk == own.chunks.items[0])
			continue;
		SpinLockAcquire(&consumers_memory->lock);
		chunk->next_free = consumers_memory->free;
		consumers_memory->free = chunk->number;
		SpinLockRelease(&consumers_memory->lock);
	}
	own.chunks.count = own.hand = 0;
	own.install_id = InvalidOid;
}

/* Returns false without shared memory. */
bool
enter()
{
	/* the pulse looks at the queues of handlers */
	if (consumers_memory == nullptr || is_own_background_worker())
		return false;

	const Oid install_id = own_install_id();
	Chunk *first = &chunks[my_proc_number()];
	Session *session = own_session();

	if (own.install_id == install_id)
		return true;
	if (own.chunks.items == nullptr)
	{
		own.chunks.reserve(1, TopMemoryContext);
		before_shmem_exit([](int, Datum) { leave(); }, (Datum) 0);
	}
	/* ids start over when the extension is created again */
	leave();
	own.places.destroy();
	own.places.create("queen consumers", TopMemoryContext);
	own.install_id = install_id;
	own.missing = {{}, first, &session->missing.consumer};
	/* no reader looks at these while the chunk has no database */
	session->overflowed_at = 0;
	session->missing = {};
	add_chunk(first);
	return true;
}

/* The least recently used of the next few entries that are not in use now; null if there is none. */
Place *
find_unused()
{
	const int count = (own.chunks.count - 1) * chunk_entries + own.chunks.end()[-1]->used;
	const ConsumerEntry *least = nullptr;

	for (int i = 0; i < chunk_entries; i++)
	{
		const ConsumerEntry *entry = &own.chunks.items[own.hand / chunk_entries]->entries[own.hand % chunk_entries];

		own.hand = (own.hand + 1) % count;
		if (entry->waiting_since == 0 && entry->uncommitted == 0 &&
			(least == nullptr || entry->last_call < least->last_call))
			least = entry;
	}
	return least == nullptr ? nullptr : own.places.find({least->queue_id, least->group_id});
}

/* Returns null if there is no room. */
Place *
add_place(const PlaceKey &key, TimestampTz now, bool may_enlarge)
{
	const bool is_full = own.chunks.end()[-1]->used == chunk_entries;
	Place *unused = is_full ? find_unused() : nullptr;
	Place *place;

	if (is_full && (unused == nullptr || unused->entry->last_call > now - stale_after) && grow(may_enlarge))
		unused = nullptr;
	else if (is_full && (unused == nullptr || unused->entry->attends(now, false)))
	{
		with_chunk(own.chunks.items[0],
				   [&] { own_session()->overflowed_at = own.wait_sub != InvalidSubTransactionId ? DT_NOEND : now; });
		return nullptr;
	}
	place = own.places.enter(key);
	place->chunk = unused != nullptr ? unused->chunk : own.chunks.end()[-1];
	with_chunk(place->chunk, [&] {
		place->entry = unused != nullptr ? unused->entry : &place->chunk->entries[place->chunk->used++];
		*place->entry = {key.queue_id, key.group_id, now};
	});
	if (unused != nullptr)
		own.places.remove(unused->key);
	return place;
}

void
note_call(Place *place, int64 taken, TimestampTz now)
{
	ConsumerEntry *entry = place->entry;
	const Oid role = GetOuterUserId();
	const bool begins_wait = own.wait_sub != InvalidSubTransactionId && entry->waiting_since == 0;

	if (begins_wait)
	{
		place->next_waiting = own.waiting;
		own.waiting = place;
	}
	with_chunk(place->chunk, [&] {
		entry->session_start = MyStartTimestamp;
		entry->worker = own.worker;
		entry->pid = MyProcPid;
		entry->role = role;
		strlcpy(entry->application_name, application_name, sizeof(entry->application_name));
		/* asking for more does not end the work on what this transaction has taken: see attends */
		if (taken > 0 || entry->uncommitted == 0)
			entry->last_call = now;
		if (begins_wait)
			entry->waiting_since = own.wait_began;
		if (taken > 0)
			entry->last_take = now;
		entry->taken += taken;
		entry->uncommitted += taken;
	});
}

} // namespace

const TransactionParticipant consumers_participant = {
	nullptr, nullptr, consumers_ended, nullptr, kept_array_sub_committed<takes>, consumers_sub_aborted};

constinit const SharedPart consumers_shared_part = {"queen consumers", 0, lay_out_consumers, attach, nullptr,
													measure_consumers};

void
consumer_note(int64 queue_id, int64 group_id, int64 taken)
{
	if (!enter())
		return;

	const TimestampTz now = GetCurrentTimestamp();
	const SubTransactionId sub = GetCurrentSubTransactionId();
	Place *place = own.places.find({queue_id, group_id});

	/* enlarging the pool takes a subtransaction, which must not start in the middle of a delivery */
	if (place == nullptr && (place = add_place({queue_id, group_id}, now, taken == 0)) == nullptr)
		return;
	if (taken > 0)
	{
		if (takes.count == 0 || takes.items[takes.count - 1].place != place || takes.items[takes.count - 1].sub != sub)
		{
			kept_array_reserve(&takes, 1);
			takes.items[takes.count++] = {place, 0, sub};
		}
		takes.items[takes.count - 1].count += taken;
	}
	note_call(place, taken, now);
}

void
consumer_note_missing(Name queue)
{
	if (!enter())
		return;

	const TimestampTz now = GetCurrentTimestamp();
	const pg_uuid_t *tenant = setting_tenant();
	MissingQueue *missing = &own_session()->missing;

	Assert(queue.size <= max_name_bytes);
	note_call(&own.missing, 0, now);
	if (strncmp(missing->name, queue.data, (Size) queue.size) != 0 || missing->name[queue.size] != '\0' ||
		memcmp(&missing->tenant, tenant, UUID_LEN) != 0)
		with_chunk(own.missing.chunk, [&] {
			missing->consumer.first_call = now;
			missing->tenant = *tenant;
			memcpy(missing->name, queue.data, (Size) queue.size);
			missing->name[queue.size] = '\0';
		});
}

void
consumer_note_worker(uint64 worker)
{
	/* Celery reads its commands before it asks for a task */
	if (own.worker == 0)
		for (Chunk *chunk : own.chunks)
			with_chunk(chunk, [&] {
				for (ConsumerEntry &entry : std::span(chunk->entries, (Size) chunk->used))
					entry.worker = worker;
			});
	own.worker = worker;
}

void
consumer_note_lease(uint64 nonce)
{
	if (consumers_memory == nullptr)
		return;

	Session *session = own_session();
	const uint32 count = session->lease_count.load(std::memory_order_relaxed);

	session->leases[count % remembered_leases].store(consumer_lease_key(nonce) << pid_bits | (uint64) MyProcPid,
													 std::memory_order_relaxed);
	/* once the ring is full, the count never falls below its size again */
	session->lease_count.store(count + 1 == 2 * remembered_leases ? remembered_leases : count + 1,
							   std::memory_order_release);
}

void
consumer_wait_begin()
{
	own.wait_sub = GetCurrentSubTransactionId();
	own.wait_began = GetCurrentTimestamp();
}

void
consumer_wait_end()
{
	if (own.wait_sub == InvalidSubTransactionId)
		return;

	const TimestampTz now = GetCurrentTimestamp();

	own.wait_sub = InvalidSubTransactionId;
	for (; own.waiting != nullptr; own.waiting = own.waiting->next_waiting)
		with_chunk(own.waiting->chunk, [&] {
			ConsumerEntry *entry = own.waiting->entry;

			entry->waiting_since = 0;
			if (entry->last_take < own.wait_began)
				entry->last_call = now;
		});
	if (own.chunks.count > 0 && own_session()->overflowed_at == DT_NOEND)
		with_chunk(own.chunks.items[0], [&] { own_session()->overflowed_at = now; });
}

Consumers
consumers_read(int64 queue_id)
{
	Consumers found = {consumers_memory != nullptr && !RecoveryInProgress()};

	if (!found.known)
		return found;

	const Oid install_id = own_install_id();
	const TimestampTz now = GetCurrentTimestamp();
	int touched;

	SpinLockAcquire(&consumers_memory->lock);
	touched = queue_id == consumers_of_no_queue ? MaxBackends : consumers_memory->touched;
	SpinLockRelease(&consumers_memory->lock);
	chunks.catch_up();
	found.lack_memory = chunks.was_refused();
	for (int number = 0; number < touched; number++)
	{
		Chunk *chunk = &chunks[number];
		ConsumerEntry entries[chunk_entries];
		MissingQueue missing;
		int used = 0;

		missing.name[0] = '\0';
		with_chunk(chunk, [&] {
			if (chunk->database != MyDatabaseId || chunk->install_id != install_id)
				return;
			used = chunk->used;
			memcpy(entries, chunk->entries, sizeof(ConsumerEntry) * (Size) used);
			if (number >= MaxBackends)
				return;
			missing = consumers_memory->sessions[number].missing;
			found.incomplete += consumers_memory->sessions[number].overflowed_at > now - consumer_patience;
		});
		for (const ConsumerEntry &entry : std::span(entries, (Size) used))
			if (entry.pid != 0 && (queue_id == 0 || entry.queue_id == queue_id))
				found.entries.append(entry);
		if (missing.name[0] != '\0' && queue_id == 0)
			found.missing.append(missing);
	}
	return found;
}

bool
consumers_absent(int64 queue_id)
{
	const Consumers consumers = consumers_read(queue_id);
	const TimestampTz now = GetCurrentTimestamp();

	for (const ConsumerEntry &entry : consumers.entries)
		if (entry.attends(now, true))
			return false;
	return consumers.known && consumers.incomplete == 0;
}

void
consumers_each_lease(FunctionRef<void(uint64 key, int32 pid)> visit)
{
	for (int number = 0; consumers_memory != nullptr && number < MaxBackends; number++)
	{
		const Session *session = &consumers_memory->sessions[number];
		const uint32 count = session->lease_count.load(std::memory_order_acquire);

		for (uint32 i = 0; i < Min(count, remembered_leases); i++)
		{
			const uint64 lease = session->leases[i].load(std::memory_order_relaxed);

			visit(lease >> pid_bits, (int32) (lease & ((1 << pid_bits) - 1)));
		}
	}
}

} // namespace queen
