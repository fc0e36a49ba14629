/*
 * type_table.cpp: see type_table.h, and README.md for who gets a slot.
 *
 * Never raises. Locks: the table's LWLock, shared to use a slot and exclusive to assign or free one; within that, the
 * slot's own. Laid out in the postmaster; runs in every process.
 */
#include "workqueue/stats/type_table.h"

#include <numeric>

#include "core/bytes.h"
#include "core/key_hash.h"
#include "server/settings.h"
#include "server/stat_file.h"

namespace queen
{

namespace
{

/* Slots are charged to their queue's account. Queues whose numbers collide share one. */
constexpr uint32 account_count = 1024;

constexpr int64 stale_after = USECS_PER_HOUR;
constexpr int eviction_candidates = 16;

/* A search for room holds up the commits of all queues, so one with endless types must not start one for each job. */
constexpr int64 search_interval = 10'000;

struct Slot
{
	TypeStats stats; /* must be first */
	Slot *next;		 /* in its chain, or among the free ones */
	TimestampTz used_at;
	LWLock lock;
};

/* Followed by the heads of the chains, and by the slots. */
struct TypeTable
{
	LWLockPadded lock;
	int tranche;
	uint32 touched; /* the slots after these have never been used */
	uint32 used;
	uint32 hand;
	TimestampTz refused_at; /* when a search for room has last failed */
	bool has_unlisted;		/* a reset may have left slots for the history */
	Slot *freed;
	uint32 held[account_count];
};

constinit TypeTable *table = nullptr;

uint32
slot_count()
{
	return (uint32) setting_state_job_types;
}

Slot **
chains()
{
	return (Slot **) (table + 1);
}

std::span<Slot>
slots()
{
	return {(Slot *) (chains() + slot_count()), table->touched};
}

Size
measure()
{
	return sizeof(TypeTable) + (sizeof(void *) + sizeof(Slot)) * slot_count();
}

uint32
queue_number(const TypeKey &key)
{
	return hash_combine(murmurhash32(key.database), key.install_id) + (uint32) key.queue_id;
}

uint32 &
held_by(const TypeKey &key)
{
	return table->held[queue_number(key) % account_count];
}

/* Points to the key's slot, or to null at the end of its chain. */
Slot **
link_of(const TypeKey &key)
{
	Slot **link = &chains()[type_key_hash(key) % slot_count()];

	while (*link != nullptr && (*link)->stats.name.key != key)
		link = &(*link)->next;
	return link;
}

void
release(Slot *slot)
{
	TypeKey &key = slot->stats.name.key;

	Assert(*link_of(key) == slot && held_by(key) > 0);
	*link_of(key) = slot->next;
	held_by(key)--;
	table->used--;
	key = {};
	slot->next = table->freed;
	table->freed = slot;
}

Slot *
assign(const TypeName &name, TimestampTz now)
{
	Slot *slot = table->freed;

	Assert(table->used < slot_count() && *link_of(name.key) == nullptr);
	if (slot != nullptr)
		table->freed = slot->next;
	else
	{
		table->touched++;
		slot = &slots().back();
	}
	*slot = {{name, now}};
	LWLockInitialize(&slot->lock, table->tranche);
	*link_of(name.key) = slot;
	held_by(name.key)++;
	table->used++;
	return slot;
}

/* Trouble keeps a type for as long as it lasts. */
TimestampTz
wanted_until(const Slot &slot)
{
	const auto end_of = [](const core::Streak &streak) { return streak.lead > 0 ? streak.until : 0; };
	const TimestampTz trouble = Max(end_of(slot.stats.figures.failures), end_of(slot.stats.figures.postponements));

	return Max(slot.used_at, trouble);
}

/* Free the least wanted of the next few slots, unless it is wanted beyond that time. */
void
evict(TimestampTz before)
{
	Slot *victim = nullptr;

	for (int i = 0; i < eviction_candidates; i++)
	{
		Slot &slot = slots()[table->hand++ % table->touched];

		if (OidIsValid(slot.stats.name.key.database) && wanted_until(slot) < before)
		{
			victim = &slot;
			before = wanted_until(slot);
		}
	}
	if (victim != nullptr)
		release(victim);
}

/* Only the rows that stand for many types get a slot without room. */
bool
lacks_room(const TypeName &name, bool in_trouble)
{
	return held_by(name.key) >= (in_trouble ? 2 : 1) * (slot_count() - table->used) && name.type[0] != '\0' &&
		   strcmp(name.type, other_types) != 0;
}

TypeKey
key_of_others(const TypeName &name)
{
	return type_key(name.key.install_id, name.key.queue_id, name_from_cstring(other_types));
}

/* The slots that a reset has left must not keep a type out. */
void
release_unlisted()
{
	for (Slot &slot : slots())
		if (OidIsValid(slot.stats.name.key.database) && slot.stats.since == 0)
			release(&slot);
	table->has_unlisted = false;
}

Slot *
find_or_assign(const TypeName &name, bool in_trouble, TimestampTz now)
{
	if (Slot *slot = *link_of(name.key))
		return slot;
	if (table->has_unlisted && lacks_room(name, in_trouble))
		release_unlisted();
	if (lacks_room(name, in_trouble))
		evict(now - stale_after);
	if (lacks_room(name, in_trouble))
	{
		TypeName other = name;

		table->refused_at = now;
		other.key = key_of_others(name);
		strlcpy(other.type, other_types, sizeof(other.type));
		return find_or_assign(other, in_trouble, now);
	}
	if (table->used == slot_count())
		evict(DT_NOEND);
	return assign(name, now);
}

bool
is_of(const Slot &slot, Oid install_id, int64 queue_id)
{
	const TypeKey &key = slot.stats.name.key;

	return key.database == MyDatabaseId && key.install_id == install_id && (queue_id == 0 || key.queue_id == queue_id);
}

void
forget_database(Oid database)
{
	LWLockAcquire(&table->lock.lock, LW_EXCLUSIVE);
	for (Slot &slot : slots())
		if (slot.stats.name.key.database == database)
			release(&slot);
	LWLockRelease(&table->lock.lock);
}

void
change_slot(Slot *slot, FunctionRef<void(TypeStats *stats)> visit)
{
	LWLockAcquire(&slot->lock, LW_EXCLUSIVE);
	visit(&slot->stats);
	LWLockRelease(&slot->lock);
}

/* ---- restarts ---- */

constexpr const char *types_file = PGSTAT_STAT_PERMANENT_DIRECTORY "/queen_job_types.stat";
constexpr uint32 types_magic = 0x514a0000 + sizeof(TypeStats);

void
save_types(int code, Datum)
{
	if (code == 0 && table->used > 0)
		stat_file_save(types_file, types_magic, [](FILE *file) {
			return std::ranges::all_of(slots(), [&](const Slot &slot) {
				return !OidIsValid(slot.stats.name.key.database) ||
					   fwrite(&slot.stats, sizeof(TypeStats), 1, file) == 1;
			});
		});
}

/* An immediate shutdown may have caught a process in the middle of a change. */
bool
is_sound(const TypeStats &stats)
{
	const auto is_whole = [](const core::Durations &of) {
		return of.weight == std::accumulate(std::begin(of.weights), std::end(of.weights), 0U);
	};
	const auto is_text = [](std::span<const char> text) { return std::ranges::count(text, '\0') > 0; };
	const auto is_begun = [](const core::Streak &streak) { return streak.lead == 0 || streak.bad > 0; };

	return OidIsValid(stats.name.key.database) && is_whole(stats.figures.waits) && is_whole(stats.figures.runs) &&
		   is_begun(stats.figures.failures) && is_begun(stats.figures.postponements) &&
		   stats.figures.minutes_turned >= 0 && is_text(stats.name.queue) && is_text(stats.name.type) &&
		   is_text(stats.error.headline) && is_text(stats.error.cause) && is_text(stats.error.error_class);
}

bool
load_types(FILE *file)
{
	TypeStats stats;
	Size got;

	while ((got = fread(&stats, 1, sizeof(stats), file)) == sizeof(stats))
		if (is_sound(stats) && stats.since != 0 && table->used < slot_count() && *link_of(stats.name.key) == nullptr)
		{
			Slot *slot = assign(stats.name, stats.since);

			slot->stats = stats;
			/* The queues' unrecorded counts are lost, and the history of their types must agree. */
			slot->stats.figures.unrecorded = {};
			slot->used_at = Max(stats.figures.last_completed_at, stats.error_at);
		}
	return got == 0;
}

void
lay_out(void *memory)
{
	table = (TypeTable *) memset(memory, 0, sizeof(TypeTable) + sizeof(void *) * slot_count());
	table->tranche = LWLockNewTrancheId("queen_job_types");
	LWLockInitialize(&table->lock.lock, table->tranche);
	stat_file_load(types_file, types_magic, load_types);
	on_shmem_exit(save_types, (Datum) 0);
}

} // namespace

TypeKey
type_key(Oid install_id, int64 queue_id, Name type)
{
	return {MyDatabaseId, install_id, queue_id,
			type.data == nullptr ? core::Uuid{} : core::key_hash({(const uint8 *) type.data, (Size) type.size})};
}

uint32
type_key_hash(const TypeKey &key)
{
	return queue_number(key) + core::load_le<uint32>(key.type_hash.bytes);
}

constinit const SharedPart type_table_shared_part = {"queen job types", 0,		lay_out, attach_to<table>,
													 forget_database,	measure};

bool
type_table_exists()
{
	return table != nullptr;
}

TypeStats *
type_table_lock(const TypeName &name, bool in_trouble, TimestampTz now)
{
	LWLockAcquire(&table->lock.lock, LW_SHARED);

	Slot *slot = *link_of(name.key);

	if (slot == nullptr && lacks_room(name, in_trouble) && std::abs(now - table->refused_at) < search_interval)
		slot = *link_of(key_of_others(name));
	if (slot == nullptr)
	{
		LWLockRelease(&table->lock.lock);
		LWLockAcquire(&table->lock.lock, LW_EXCLUSIVE);
		slot = find_or_assign(name, in_trouble, now);
	}
	LWLockAcquire(&slot->lock, LW_EXCLUSIVE);
	slot->used_at = now;
	if (slot->stats.since == 0)
		slot->stats.since = now;
	return &slot->stats;
}

void
type_table_unlock(TypeStats *stats)
{
	LWLockRelease(&((Slot *) stats)->lock);
	LWLockRelease(&table->lock.lock);
}

bool
type_table_next(Oid install_id, int64 queue_id, uint32 *at, TypeStats *copy)
{
	bool found = false;

	if (table == nullptr)
		return false;
	LWLockAcquire(&table->lock.lock, LW_SHARED);
	while (!found && *at < table->touched)
	{
		Slot &slot = slots()[(*at)++];

		if (is_of(slot, install_id, queue_id))
		{
			LWLockAcquire(&slot.lock, LW_SHARED);
			*copy = slot.stats;
			LWLockRelease(&slot.lock);
			found = copy->since != 0;
		}
	}
	LWLockRelease(&table->lock.lock);
	return found;
}

void
type_table_change(Oid install_id, FunctionRef<void(TypeStats *stats)> visit)
{
	if (table == nullptr)
		return;
	LWLockAcquire(&table->lock.lock, LW_SHARED);
	for (Slot &slot : slots())
		if (is_of(slot, install_id, 0))
			change_slot(&slot, visit);
	LWLockRelease(&table->lock.lock);
}

void
type_table_change(const TypeKey &key, FunctionRef<void(TypeStats *stats)> visit)
{
	if (table == nullptr)
		return;
	LWLockAcquire(&table->lock.lock, LW_SHARED);
	if (Slot *slot = *link_of(key))
		change_slot(slot, visit);
	LWLockRelease(&table->lock.lock);
}

void
type_table_forget(Oid install_id, int64 queue_id, Forget what)
{
	if (table == nullptr)
		return;
	LWLockAcquire(&table->lock.lock, LW_EXCLUSIVE);
	for (Slot &slot : slots())
	{
		if (!is_of(slot, install_id, queue_id))
			continue;
		if (what == Forget::errors)
		{
			slot.stats.error = {};
			slot.stats.causes = {};
		}
		else if (what == Forget::streaks)
		{
			slot.stats.figures.failures = slot.stats.figures.postponements = {};
			slot.stats.figures.share = {};
		}
		else if (what == Forget::figures && slot.stats.figures.unrecorded != core::JobTotals{})
		{
			slot.stats = {.name = slot.stats.name, .figures = {.unrecorded = slot.stats.figures.unrecorded}};
			table->has_unlisted = true;
		}
		else
			release(&slot);
	}
	LWLockRelease(&table->lock.lock);
}

} // namespace queen
