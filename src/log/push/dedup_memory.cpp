/*
 * dedup_memory.cpp: the summaries of runs, in shared memory. See dedup_memory.h.
 *
 * Raises for memory, and if the tables are missing. Locks: the LWLock of one stripe of the directory, and within it
 * that of the pool. Runs in backends and workers.
 */
#include "log/push/dedup_memory.h"

#include "core/key_summary.h"
#include "server/clock.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* Fewer keys gain too little from a run to be worth a summary, or an exclusive lock. */
constexpr Size min_batch = 4;

constexpr uint32 stripe_count = 128;

/* Pages are charged to their queue's account. Queues whose numbers collide share one. */
constexpr uint32 account_count = 1024;

/* A queue may hold so many times what is free: alone, seven eighths of the memory. Its new partitions stop earlier. */
constexpr int64 max_per_free = 7;
constexpr int64 max_per_free_to_begin = 3;

/* While memory is short, pushes sweep one stripe at this interval. */
constexpr int64 sweep_interval = 10'000;

/* Neither a push nor the cleanup has seen it for so long: its database or extension may be gone. */
constexpr int64 max_idle = USECS_PER_HOUR;

constexpr Size prefetch_distance = 4;

struct SummaryKey
{
	Oid database;
	Oid install_id;
	int64 partition_id;

	bool operator==(const SummaryKey &) const = default;
};

struct Entry
{
	core::KeySummary summary; /* must be first */
	SummaryKey key;
	Entry *next;
	uint32 account;
	bool complete;
	bool has_rows; /* there may be a row of one key */
	int64 window;
	TimestampTz batch_at; /* of the newest run with min_batch keys */
	TimestampTz used_at;
};
static_assert(sizeof(Entry) <= core::key_page_size);

/* Followed by the heads of the chains, and by the pool. */
struct Memory
{
	LWLockPadded stripes[stripe_count];
	LWLockPadded pool_lock;
	alignas(PG_CACHE_LINE_SIZE) pg_atomic_uint32 free_pages; /* a copy that can be read without the lock */
	pg_atomic_uint32 next_stripe;
	pg_atomic_uint64 swept_at;
	pg_atomic_uint64 full_at;
	pg_atomic_uint32 held_pages[account_count]; /* written under the pool's lock */
};

constinit Memory *shared_keys = nullptr;

uint32
page_count()
{
	return (uint32) ((Size) setting_dedup_size * 1024 / core::key_page_size);
}

uint32
chain_count()
{
	return (page_count() / 4 / stripe_count + 1) * stripe_count;
}

Entry **
chains()
{
	return (Entry **) (shared_keys + 1);
}

core::KeyPool *
pool()
{
	return (core::KeyPool *) (chains() + chain_count());
}

Size
measure()
{
	return sizeof(Memory) + sizeof(Entry *) * chain_count() + core::key_pool_size(page_count());
}

void
lay_out(void *start)
{
	const int tranche = LWLockNewTrancheId("queen_dedup");
	uint64 seed = 0x9e3779b97f4a7c15;

	shared_keys = (Memory *) memset(start, 0, sizeof(Memory) + sizeof(Entry *) * chain_count());
	for (LWLockPadded &padded : shared_keys->stripes)
		LWLockInitialize(&padded.lock, tranche);
	LWLockInitialize(&shared_keys->pool_lock.lock, tranche);
	pg_atomic_init_u32(&shared_keys->free_pages, page_count());
	pg_atomic_init_u32(&shared_keys->next_stripe, 0);
	pg_atomic_init_u64(&shared_keys->swept_at, 0);
	pg_atomic_init_u64(&shared_keys->full_at, 0);
	for (pg_atomic_uint32 &held : shared_keys->held_pages)
		pg_atomic_init_u32(&held, 0);
	(void) pg_strong_random(&seed, sizeof(seed));
	(void) core::key_pool_create(pool(), page_count(), seed);
}

bool
has_memory()
{
	return shared_keys != nullptr && setting_dedup_size > 0;
}

int64
free_pages()
{
	return pg_atomic_read_u32(&shared_keys->free_pages);
}

int64
held_pages(uint32 account)
{
	return pg_atomic_read_u32(&shared_keys->held_pages[account]);
}

/* What the change takes or frees is charged to the account. */
template <typename Change>
void
with_pool(uint32 account, Change change)
{
	LWLockAcquire(&shared_keys->pool_lock.lock, LW_EXCLUSIVE);
	change(pool());
	pg_atomic_write_u32(&shared_keys->held_pages[account],
						(uint32) (held_pages(account) + free_pages() - pool()->free_pages));
	pg_atomic_write_u32(&shared_keys->free_pages, pool()->free_pages);
	LWLockRelease(&shared_keys->pool_lock.lock);
}

/* How many more pages an account may take, rounded up. */
uint32
allowance(uint32 account)
{
	return (uint32) Max((max_per_free * (free_pages() + 1) - held_pages(account)) / (max_per_free + 1), 0);
}

/* A partition's place in the directory. */
struct Place
{
	SummaryKey key;
	Entry **link; /* points to its entry, or to null at the end of the chain */
};

uint32
account_of(const KeyPartition *partition, const Place &place)
{
	return (hash_combine(murmurhash32(place.key.database), place.key.install_id) + (uint32) partition->log_id) %
		   account_count;
}

template <typename Visit>
void
with_place(int64 partition_id, LWLockMode mode, Visit visit)
{
	if (!has_memory())
		return;

	const SummaryKey key = {MyDatabaseId, own_install_id(), partition_id};
	const uint32 chain =
		hash_combine(murmurhash32((uint32) partition_id), key.database ^ key.install_id) % chain_count();
	LWLock *lock = &shared_keys->stripes[chain % stripe_count].lock;
	Entry **link = &chains()[chain];

	LWLockAcquire(lock, mode);
	while (*link != nullptr && (*link)->key != key)
		link = &(*link)->next;
	visit(Place{key, link});
	LWLockRelease(lock);
}

/* Call change(entry) if the partition has one. */
template <typename Change>
void
with_entry(int64 partition_id, Change change)
{
	with_place(partition_id, LW_EXCLUSIVE, [&](Place place) {
		if (*place.link != nullptr)
			change(*place.link);
	});
}

void
destroy(Entry **link)
{
	Entry *entry = *link;

	if (entry == nullptr)
		return;
	*link = entry->next;
	with_pool(entry->account, [&](core::KeyPool *pages) { core::summary_destroy(pages, &entry->summary); });
}

/* Destroy the entries of a stripe for which is_over(entry) is true. */
template <typename IsOver>
void
filter_stripe(uint32 stripe, IsOver is_over)
{
	LWLockAcquire(&shared_keys->stripes[stripe].lock, LW_EXCLUSIVE);
	for (uint32 chain = stripe; chain < chain_count(); chain += stripe_count)
		for (Entry **link = &chains()[chain]; *link != nullptr;)
			if (is_over(*link))
				destroy(link);
			else
				link = &(*link)->next;
	LWLockRelease(&shared_keys->stripes[stripe].lock);
}

void
forget_database(Oid database)
{
	for (uint32 stripe = 0; has_memory() && stripe < stripe_count; stripe++)
		filter_stripe(stripe, [&](const Entry *entry) { return entry->key.database == database; });
}

void
expire(Entry *entry, TimestampTz now)
{
	if (core::summary_has_expired(entry->summary, now - entry->window))
		with_pool(entry->account,
				  [&](core::KeyPool *pages) { core::summary_expire(pages, &entry->summary, now - entry->window); });
}

void
sweep_stripe(uint32 stripe)
{
	const TimestampTz now = GetCurrentTimestamp();

	filter_stripe(stripe, [&](Entry *entry) {
		expire(entry, now);
		/* an empty one may just have been created */
		return entry->used_at < now - (entry->summary.count == 0 ? Min(entry->window, USECS_PER_SEC) : max_idle);
	});
}

/* Leave some room to the summaries that exist, and to those of stored runs. */
bool
may_begin(uint32 account)
{
	return held_pages(account) < max_per_free_to_begin * free_pages() && free_pages() > Max(page_count() / 32, 1U);
}

void
sweep_if_short()
{
	if (!has_memory() || free_pages() > Max(page_count() / 4, 1U))
		return;

	const uint64 now = (uint64) monotonic_now();
	uint64 last = pg_atomic_read_u64(&shared_keys->swept_at);

	if (now >= last + sweep_interval && pg_atomic_compare_exchange_u64(&shared_keys->swept_at, &last, now))
		sweep_stripe(pg_atomic_fetch_add_u32(&shared_keys->next_stripe, 1) % stripe_count);
}

void
note_full(const Entry *entry, TimestampTz now)
{
	/* more memory would not help a summary that has reached its own limit */
	if (entry != nullptr && entry->summary.count == core::KeySummary::max_generations && may_begin(entry->account))
		return;
	/* seldom written, since all pushes read this cache line */
	if ((TimestampTz) pg_atomic_read_u64(&shared_keys->full_at) / USECS_PER_SEC != now / USECS_PER_SEC)
		pg_atomic_write_u64(&shared_keys->full_at, (uint64) now);
}

/* A summary that has forgotten keys is useless once a longer window includes them again. */
bool
covers(const Entry *entry, TimestampTz cutoff)
{
	return entry != nullptr && entry->summary.forgotten <= cutoff;
}

bool
can_grow(const Entry *entry, TimestampTz cutoff)
{
	return core::summary_has_expired(entry->summary, cutoff) ||
		   (entry->summary.count < core::KeySummary::max_generations && allowance(entry->account) > 0);
}

bool
add(Entry *entry, int64 window, uint64 number, const core::RunView &run, TimestampTz pushed_at, TimestampTz now)
{
	bool fits;

	entry->window = window;
	entry->used_at = now;
	expire(entry, now);
	fits = core::summary_fits(entry->summary, number, run.count, pushed_at, window);
	if (!fits)
		with_pool(entry->account, [&](core::KeyPool *pages) {
			fits = core::summary_grow(pages, &entry->summary, number, pushed_at, window, allowance(entry->account));
		});
	if (!fits)
	{
		note_full(entry, now);
		return false;
	}
	core::summary_add(*pool(), &entry->summary, number, run, pushed_at);
	if (run.count >= min_batch)
		entry->batch_at = pushed_at;
	return true;
}

void
find_candidates(const Entry *entry, std::span<SoughtKey> keys, TimestampTz cutoff, LocalArray<RunCandidate> *candidates)
{
	const core::KeyPool &pages = *pool();
	struct Search
	{
		LocalArray<RunCandidate> *candidates;
		SoughtKey *key;
	} search = {candidates, nullptr};
	const auto visit = [](std::uint64_t run, void *arg) {
		((Search *) arg)->candidates->append({run, ((Search *) arg)->key});
	};

	for (Size i = 0; i < keys.size() + prefetch_distance; i++)
	{
		if (i < keys.size())
			core::summary_prefetch(pages, entry->summary, keys[i].hash);
		if (i < prefetch_distance)
			continue;
		search.key = &keys[i - prefetch_distance];
		core::summary_find(pages, entry->summary, search.key->hash, cutoff, visit, &search);
	}
}

} // namespace

constinit const SharedPart key_memory_shared_part = {"queen dedup keys", 0,		 lay_out, attach_to<shared_keys>,
													 forget_database,	 measure};

KeyCoverage
key_memory_find(const KeyPartition *partition, std::span<SoughtKey> keys, LocalArray<RunCandidate> *candidates)
{
	KeyCoverage coverage = {0, false, false, 0, false, true};

	sweep_if_short();
	with_place(partition->id, LW_SHARED, [&](Place place) {
		const Entry *entry = *place.link;

		/* read under the lock, so that the window begins no earlier than when the summary last forgot keys */
		coverage.now = GetCurrentTimestamp();

		const TimestampTz cutoff = coverage.now - partition->window;

		if (!covers(entry, cutoff))
		{
			coverage.has_room = entry != nullptr || allowance(account_of(partition, place)) > 1;
			return;
		}
		coverage.summarized = true;
		coverage.complete = entry->complete;
		coverage.next_run = entry->summary.next_run;
		coverage.has_room = can_grow(entry, cutoff);
		coverage.has_rows = entry->has_rows;
		find_candidates(entry, keys, cutoff, candidates);
	});
	if (coverage.now == 0)
		coverage.now = GetCurrentTimestamp();
	return coverage;
}

bool
key_memory_wants(const KeyPartition *partition, Size count)
{
	bool wants = false;

	with_place(partition->id, LW_SHARED, [&](Place place) {
		const Entry *entry = *place.link;

		if (count < min_batch && entry == nullptr)
			return;

		const TimestampTz now = GetCurrentTimestamp();
		const TimestampTz cutoff = now - partition->window;

		/* between batches, single keys go into runs, too: one row would make each key of the batches look for it */
		if (count < min_batch && entry->batch_at <= cutoff)
			return;
		if (entry == nullptr)
			wants = may_begin(account_of(partition, place));
		else
			wants = can_grow(entry, cutoff) ||
					(entry->complete && core::summary_fits(entry->summary, entry->summary.next_run,
														   Min(count, core::run_max_keys), now, partition->window));
		if (!wants)
			note_full(entry, now);
	});
	return wants;
}

bool
key_memory_begin(const KeyPartition *partition, bool has_rows)
{
	Entry *entry = nullptr;

	Assert(partition->locked == ExclusiveLock);
	with_place(partition->id, LW_EXCLUSIVE, [&](Place place) {
		const TimestampTz now = GetCurrentTimestamp();
		const uint32 account = account_of(partition, place);

		destroy(place.link);
		with_pool(account, [&](core::KeyPool *pages) { entry = (Entry *) core::summary_create(pages); });
		if (entry == nullptr)
			return;
		*entry = {entry->summary, place.key,		 *place.link,	 account, false,
				  has_rows,		  partition->window, core::long_ago, now};
		*place.link = entry;
	});
	return entry != nullptr;
}

bool
key_memory_learn(const KeyPartition *partition, uint64 number, const core::RunView &run, TimestampTz pushed_at)
{
	bool added = false;

	Assert(partition->locked == ExclusiveLock);
	with_entry(partition->id, [&](Entry *entry) {
		const TimestampTz now = GetCurrentTimestamp();

		Assert(!entry->complete && number >= entry->summary.next_run);
		/* not beyond it: during an erasure, a run has two versions */
		entry->summary.next_run = number;
		if (pushed_at <= now - partition->window)
		{
			entry->summary.forgotten = Max(entry->summary.forgotten, pushed_at);
			entry->used_at = now;
			added = true;
		}
		else
			added = add(entry, partition->window, number, run, pushed_at, now);
	});
	return added;
}

bool
key_memory_append(const KeyPartition *partition, const core::RunView &run, TimestampTz now, uint64 *number)
{
	bool added = false;

	Assert(partition->locked == ExclusiveLock);
	with_entry(partition->id, [&](Entry *entry) {
		Assert(entry->complete);
		*number = entry->summary.next_run;
		added = add(entry, partition->window, *number, run, now, now);
		entry->summary.next_run += added;
	});
	return added;
}

void
key_memory_advance(const KeyPartition *partition, uint64 next_run, bool complete)
{
	Assert(partition->locked == ExclusiveLock);
	with_entry(partition->id, [&](Entry *entry) {
		Assert(next_run >= entry->summary.next_run);
		entry->summary.next_run = next_run;
		entry->complete = complete;
	});
}

void
key_memory_note_rows(int64 partition_id, bool has_rows)
{
	with_entry(partition_id, [&](Entry *entry) { entry->has_rows = has_rows; });
}

void
key_memory_note_window(int64 partition_id, int64 window)
{
	with_entry(partition_id, [&](Entry *entry) {
		entry->window = window;
		if (entry->summary.count > 0 && window > 0)
			entry->used_at = GetCurrentTimestamp();
	});
}

void
key_memory_sweep()
{
	for (uint32 stripe = 0; has_memory() && stripe < stripe_count; stripe++)
		sweep_stripe(stripe);
}

void
key_memory_forget(int64 partition_id)
{
	with_place(partition_id, LW_EXCLUSIVE, [](Place place) { destroy(place.link); });
}

void
key_memory_forget_all()
{
	forget_database(MyDatabaseId);
}

KeyMemoryState
key_memory_state()
{
	KeyMemoryState state = {};

	if (!has_memory())
		return state;
	LWLockAcquire(&shared_keys->pool_lock.lock, LW_SHARED);
	state = {page_count() * (int64) core::key_page_size, (page_count() - free_pages()) * (int64) core::key_page_size,
			 pool()->summaries, (TimestampTz) pg_atomic_read_u64(&shared_keys->full_at)};
	LWLockRelease(&shared_keys->pool_lock.lock);
	if (state.full_at < GetCurrentTimestamp() - 5 * USECS_PER_MINUTE)
		state.full_at = 0;
	return state;
}

} // namespace queen
