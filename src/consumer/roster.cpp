/*
 * roster.cpp: the workers that use the protocol. See roster.h.
 *
 * Raises for memory, but never at a session's end. Locks: the roster's, briefly. Laid out in the postmaster; runs in
 * backends and keepers.
 */
#include "consumer/roster.h"

#include <algorithm>
#include <atomic>
#include <tuple>

#include "server/memory/shared_memory.h"
#include "server/processes/agenda.h"
#include "server/settings.h"
#include "server/tables/relations.h"

namespace queen
{

namespace
{

/* An entry is in one of so many places, from that of its key on. */
constexpr int probes = 32;

struct Roster
{
	LWLockPadded lock;
	std::atomic<uint32> sweeps_asked;
	int count;
	RosterEntry *entries; /* all processes map the memory at the same address */
};

constinit Roster *roster = nullptr;

/* The worker of this session's last call. */
struct Caller
{
	struct
	{
		pg_uuid_t id;
		pg_uuid_t tenant;
		Oid role;
	} of;
	uint64 key;
	TimestampTz statement;
	bool is_direct; /* no pooler hands the session to others */
};

constinit Caller roster_caller = {};

/* Each worker waits on a connection most of the time, and those that have ended are kept for a while. */
int
entry_count()
{
	return 4 * MaxBackends + 256;
}

Size
measure()
{
	return sizeof(Roster) + sizeof(RosterEntry) * (Size) entry_count();
}

void
lay_out(void *at)
{
	auto *shared = (Roster *) memset(at, 0, measure());

	LWLockInitialize(&shared->lock.lock, LWLockNewTrancheId("queen_roster"));
	shared->count = entry_count();
	shared->entries = (RosterEntry *) (shared + 1);
}

void
forget_database(Oid database)
{
	LWLockAcquire(&roster->lock.lock, LW_EXCLUSIVE);
	for (RosterEntry &entry : std::span(roster->entries, (Size) roster->count))
		if (entry.database == database)
			entry = {};
	LWLockRelease(&roster->lock.lock);
}

RosterEntry *
place_of(uint64 key, int probe)
{
	return &roster->entries[(key + (uint64) probe) % (uint64) roster->count];
}

RosterEntry *
find(uint64 key)
{
	for (int i = 0; i < probes; i++)
		if (place_of(key, i)->key == key && place_of(key, i)->database == MyDatabaseId)
			return place_of(key, i);
	return nullptr;
}

RosterEntry *
least_needed(uint64 key)
{
	const auto need = [](const RosterEntry *entry) {
		return std::tuple(entry->waiter != 0, entry->key != 0 && (entry->gone_at == 0 || entry->sweep_at != 0),
						  entry->last_call);
	};
	RosterEntry *least = place_of(key, 0);

	for (int i = 1; i < probes; i++)
		if (need(place_of(key, i)) < need(least))
			least = place_of(key, i);
	return least;
}

void
ask_for_sweep(RosterEntry *entry, TimestampTz now)
{
	entry->sweep_at = now;
	entry->sweeps = 0;
	roster->sweeps_asked++;
}

/* A goodbye, a shutdown and pg_terminate_backend say nothing about the worker. */
void
at_session_end(int, Datum)
{
	const TimestampTz now = GetCurrentTimestamp();
	const bool has_broken = ClientConnectionLost || pgStatSessionEndCause == DISCONNECT_CLIENT_EOF;

	roster_wait_end();
	if (!has_broken || (!roster_caller.is_direct && roster_caller.statement != GetCurrentStatementStartTimestamp()))
		return;
	roster_change(roster_caller.key, [&](RosterEntry *entry) {
		/* a session that waits for it will know better */
		if (entry->waiter != 0)
			return;
		if (entry->gone_at == 0)
			entry->gone_at = now;
		ask_for_sweep(entry, now);
	});
	agenda_request(WorkerKind::keeper);
}

/* The view shows ids, so it must not be possible to find an id that has the key of another role's. */
void
identify(const pg_uuid_t *id)
{
	const decltype(roster_caller.of) of = {*id, *setting_tenant(), GetUserId()};

	if (roster_caller.key != 0 && memcmp(&of, &roster_caller.of, sizeof(of)) == 0)
		return;

	const Datum digest =
		DirectFunctionCall1(sha256_bytea, PointerGetDatum(cstring_to_text_with_len((const char *) &of, sizeof(of))));

	if (roster_caller.key == 0)
		before_shmem_exit(at_session_end, (Datum) 0);
	roster_caller = {of};
	memcpy(&roster_caller.key, VARDATA(DatumGetPointer(digest)), sizeof(roster_caller.key));
	roster_caller.key = Max(roster_caller.key, 1);
}

/* Returns whether the keeper has something to do. */
bool
note_news(RosterEntry *entry, const WorkerNews *news, TimestampTz now)
{
	bool sweeps = news->stage == WorkerStage::stopped;

	entry->last_call = now;
	entry->woken |= news->wake || news->stage > entry->stage;
	entry->stage = Max(entry->stage, news->stage);
	entry->gone_at = entry->stage == WorkerStage::stopped ? now : 0;
	if (news->backend_pid != 0)
		entry->pooled = !roster_caller.is_direct;
	for (const uint32 take : news->unanswered)
		if (std::ranges::find(entry->unanswered, take) == std::end(entry->unanswered))
		{
			std::copy_backward(entry->unanswered, std::end(entry->unanswered) - 1, std::end(entry->unanswered));
			entry->unanswered[0] = take;
			sweeps = true;
		}
	if (sweeps)
		ask_for_sweep(entry, now);
	return sweeps;
}

template <typename Visit>
void
each_bit(Name queue, Visit visit)
{
	const uint32 hash = hash_bytes((const unsigned char *) queue.data, queue.size);

	for (const int shift : {0, 10, 20})
		visit((hash >> shift >> 3) % sizeof(QueueFilter), (uint8) (1 << (hash >> shift) % 8));
}

} // namespace

void
QueueFilter::add(Name queue)
{
	each_bit(queue, [&](Size byte, uint8 bit) { bits[byte] |= bit; });
}

bool
QueueFilter::may_have(Name queue) const
{
	bool all = true;

	each_bit(queue, [&](Size byte, uint8 bit) { all &= (bits[byte] & bit) != 0; });
	return all;
}

void
roster_init()
{
	static constinit SharedPart part = {"queen roster", 0, lay_out, attach_to<roster>, forget_database, measure};

	shared_memory_join(&part);
}

RosterEntry
roster_enter(const WorkerNews *news, bool *is_new)
{
	const TimestampTz now = GetCurrentTimestamp();
	const Oid install_id = own_install_id();

	identify(news->id);
	roster_caller.statement = GetCurrentStatementStartTimestamp();
	/* a pooler makes up the process id that it announces */
	roster_caller.is_direct |= news->backend_pid == MyProcPid;
	*is_new = false;
	if (roster == nullptr)
		return {.key = roster_caller.key, .stage = news->stage};
	LWLockAcquire(&roster->lock.lock, LW_EXCLUSIVE);

	RosterEntry *entry = find(roster_caller.key);

	if (entry == nullptr || entry->install_id != install_id)
	{
		entry = entry != nullptr ? entry : least_needed(roster_caller.key);
		*entry = {roster_caller.key,	 MyDatabaseId,		  install_id,
				  roster_caller.of.role, roster_caller.of.id, roster_caller.of.tenant};
		entry->first_call = entry->declare_at = now;
		*is_new = true;
	}

	const bool sweeps = note_news(entry, news, now);
	const RosterEntry copy = *entry;

	LWLockRelease(&roster->lock.lock);
	if (copy.woken && copy.waiter != 0)
		ProcSendSignal(copy.waiter - 1);
	if (sweeps)
		agenda_request(WorkerKind::keeper);
	return copy;
}

void
roster_change(uint64 key, void (*change)(RosterEntry *entry, void *arg), void *arg)
{
	if (roster == nullptr || key == 0)
		return;
	LWLockAcquire(&roster->lock.lock, LW_EXCLUSIVE);
	if (RosterEntry *entry = find(key))
		change(entry, arg);
	LWLockRelease(&roster->lock.lock);
}

void
roster_wait_begin()
{
	roster_change(roster_caller.key, [](RosterEntry *entry) {
		if (entry->waiter != 0)
			ProcSendSignal(entry->waiter - 1);
		entry->waiter = my_proc_number() + 1;
	});
}

bool
roster_wait_is_called_off()
{
	bool called_off = roster != nullptr;

	roster_change(roster_caller.key, [&](const RosterEntry *entry) {
		called_off = entry->woken || entry->waiter != my_proc_number() + 1;
	});
	return called_off;
}

void
roster_wait_end()
{
	roster_change(roster_caller.key, [](RosterEntry *entry) {
		if (entry->waiter != my_proc_number() + 1)
			return;
		entry->waiter = 0;
		entry->woken = false;
		entry->last_call = GetCurrentTimestamp();
	});
}

LocalArray<RosterEntry>
roster_read()
{
	LocalArray<RosterEntry> entries = {};

	if (roster == nullptr)
		return entries;

	const Oid install_id = own_install_id();

	LWLockAcquire(&roster->lock.lock, LW_SHARED);
	for (const RosterEntry &entry : std::span(roster->entries, (Size) roster->count))
		if (entry.database == MyDatabaseId && entry.install_id == install_id)
			entries.append(entry);
	LWLockRelease(&roster->lock.lock);
	return entries;
}

bool
roster_take_news()
{
	static constinit uint32 seen = 0;
	const uint32 before = seen;

	seen = roster->sweeps_asked;
	return seen != before;
}

} // namespace queen
