/*
 * roster.cpp: the workers that use the protocol. See roster.h.
 *
 * Raises for memory, but never at a session's end. Locks: the roster's, briefly. Laid out in the postmaster; runs in
 * backends and keepers.
 */
#include "consumer/roster.h"

#include "message/awaited_queues.h"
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

/* A pooled worker whose next wait begins within this time has not had to wait for the pool. */
constexpr int64 prompt = 2 * USECS_PER_SEC;

/* Workers give a statement up after 30 seconds, of which it may have spent some in a pooler's queue. */
constexpr int64 longest_call = 25 * USECS_PER_SEC;

struct Roster
{
	LWLockPadded lock;
	std::atomic<uint32> news;
	int count;
	RosterEntry *entries;	 /* all processes map the memory at the same address */
	RosterSession *sessions; /* by process */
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
	bool is_paced;	/* its calls state all that it holds, so it keeps its connections to itself */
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
	return sizeof(Roster) + sizeof(RosterEntry) * (Size) entry_count() + sizeof(RosterSession) * (Size) MaxBackends;
}

void
lay_out(void *at)
{
	auto *shared = (Roster *) memset(at, 0, measure());

	LWLockInitialize(&shared->lock.lock, LWLockNewTrancheId("queen_roster"));
	shared->count = entry_count();
	shared->entries = (RosterEntry *) (shared + 1);
	shared->sessions = (RosterSession *) (shared->entries + shared->count);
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
}

void
wake_keeper()
{
	roster->news++;
	agenda_request(WorkerKind::keeper);
}

RosterSession *
my_session()
{
	Assert(my_proc_number() < MaxBackends);
	return &roster->sessions[my_proc_number()];
}

void
leave_session(bool has_broken)
{
	const TimestampTz now = GetCurrentTimestamp();
	bool is_news = false;

	if (roster == nullptr)
		return;
	roster_wait_end();
	LWLockAcquire(&roster->lock.lock, LW_EXCLUSIVE);
	if (RosterEntry *entry = find(roster_caller.key))
	{
		/* a session that waits for it will know better */
		if (has_broken && entry->waiter == 0)
		{
			if (!std::exchange(entry->is_broken, true))
				entry->broke_at = now;
			if (entry->gone_at != 0)
				ask_for_sweep(entry, now);
		}
		is_news = entry->is_broken;
	}
	for (RosterEntry &entry : std::span(roster->entries, roster_caller.is_direct ? 0 : (Size) roster->count))
		if (my_session()->is_of_pooler_of(entry))
			entry.relinked_at = Max(entry.relinked_at, my_session()->called_at);
	*my_session() = {};
	LWLockRelease(&roster->lock.lock);
	if (is_news)
		wake_keeper();
}

/*
 * A shutdown and pg_terminate_backend say nothing about the worker. Nor does a goodbye, except on the connection of a
 * loop, which stays open until the worker has stopped: a pooler that passes for direct says it for a dead client.
 */
void
at_session_end(int, Datum)
{
	const bool is_lost = (ClientConnectionLost || pgStatSessionEndCause == DISCONNECT_CLIENT_EOF) &&
						 pgStatSessionEndCause != DISCONNECT_KILLED;

	if (roster_caller.is_direct)
		leave_session(is_lost || (roster_caller.is_paced && pgStatSessionEndCause == DISCONNECT_NORMAL));
	else
		leave_session(is_lost && roster_caller.statement == GetCurrentStatementStartTimestamp());
}

/* A pooler has a pool for each database and user, and one pool may be exhausted or paused while others work. */
uint64
route_of_session(bool is_pooled)
{
	const sockaddr_storage *client = &MyBEEntry->st_clientaddr.addr;
	const uint64 pool = (uint64) MyDatabaseId << 32 | (is_pooled ? GetSessionUserId() : InvalidOid);
	const auto route_of = [&](const auto &address) {
		return hash_bytes_extended((const unsigned char *) &address, sizeof(address), pool) | 1;
	};

	if (client->ss_family == AF_INET)
		return route_of(((const sockaddr_in *) client)->sin_addr);
	if (client->ss_family == AF_INET6)
		return route_of(((const sockaddr_in6 *) client)->sin6_addr);
	return is_pooled ? pool : 0;
}

/*
 * A call that waits for a standby or a lock does not notice that its client has left, so each deadline of the worker would
 * leave a session behind. A cancel would not do: a client that is still there would be told that its commit has succeeded.
 */
void
end_stalled_calls(RosterEntry *entry, TimestampTz now)
{
	if (now < entry->checked_at + USECS_PER_SEC)
		return;
	entry->checked_at = now;

	const auto end = [&](int number) {
		if (ProcGlobal->allProcs[number].waitLSN != InvalidXLogRecPtr)
			entry->stalled_at = now;
		(void) kill(roster->sessions[number].pid, SIGTERM);
	};
	int oldest = 0;
	int count = 0;

	for (int number = 0; number < MaxBackends; number++)
	{
		const RosterSession *session = &roster->sessions[number];
		const volatile PGPROC *process = &ProcGlobal->allProcs[number];

		if (session->key != entry->key || session->called_at > now - prompt ||
			session->transaction == InvalidLocalTransactionId ||
			(process->waitLSN == InvalidXLogRecPtr && process->waitLock == nullptr))
			continue;
		if (proc_lxid(number) != session->transaction && !(session->is_waiting && entry->waiter != number + 1))
			continue;
		if (session->called_at < now - longest_call)
			end(number);
		else if (count++ == 0 || session->called_at < roster->sessions[oldest].called_at)
			oldest = number;
	}
	/* it has two connections, so a pooler's timeout has taken this one away early */
	if (count > 2)
		end(oldest);
}

void
note_session(RosterEntry *entry)
{
	int32 *place = std::find(entry->session_pids, std::end(entry->session_pids) - 1, MyProcPid);

	std::copy_backward(entry->session_pids, place, place + 1);
	entry->session_pids[0] = MyProcPid;
}

/* Workers and sessions that have met have the same pooler. They know it by the earliest time that any has heard of. */
void
note_pooler(RosterEntry *entry, RosterSession *session, TimestampTz now)
{
	if (session->pooled_at == 0)
		session->pooler = session->pooled_at = now;
	entry->pooler = session->pooler = entry->pooler != 0 ? Min(entry->pooler, session->pooler) : session->pooler;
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

/* These two return whether the keeper has something to do. */
bool
note_witness(RosterEntry *entry, bool is_gone, TimestampTz now)
{
	const bool is_news = !entry->has_witness() || entry->last_sign() < now - prompt;

	entry->witnessed_at = now;
	entry->is_broken = false;
	if (!std::exchange(entry->pooled, true))
		entry->route = my_session()->route;
	if (entry->stage != WorkerStage::stopped)
		entry->gone_at = is_gone ? now : 0;
	if (is_gone)
		ask_for_sweep(entry, now);
	return is_news || is_gone;
}

bool
note_news(RosterEntry *entry, const WorkerNews *news, TimestampTz now)
{
	const bool has_returned = std::exchange(entry->is_broken, false) || entry->reachable_since == 0;
	const bool was_punctual = entry->is_punctual;
	bool sweeps = news->stage == WorkerStage::stopped;

	/* a sweep may have cut its leases */
	if (has_returned || entry->gone_at != 0)
		entry->times.beat_at = 0;
	entry->last_call = now;
	entry->woken |= news->wake || news->stage > entry->stage;
	entry->stage = Max(entry->stage, news->stage);
	entry->gone_at = entry->stage == WorkerStage::stopped ? now : 0;
	if (has_returned)
	{
		entry->absent_since = entry->broke_at;
		entry->reachable_since = now;
	}
	if (news->backend_pid != 0)
	{
		entry->pooled = !roster_caller.is_direct;
		entry->route = my_session()->route;
	}
	/* a wake comes by the same way, even if it does not say so */
	if (news->backend_pid != 0 || news->is_mere_wake)
	{
		note_session(entry);
		if (entry->pooled)
			note_pooler(entry, my_session(), now);
	}
	if (news->is_paced)
		entry->is_punctual = entry->pooled && !news->may_block;
	/* a wait without the heartbeats, or a wake, proves nothing about the connection for those */
	if ((news->is_paced || (news->kind != WorkerCallKind::wait && !news->is_mere_wake)) &&
		!std::exchange(entry->has_spoken, true) && news->kind != WorkerCallKind::start)
	{
		/* the heartbeats of this call come first */
		entry->back_at = now;
		entry->sweep_at = now + USECS_PER_SEC;
		entry->sweeps = 1;
	}
	for (const uint32 take : news->unanswered)
		if (std::ranges::find(entry->unanswered, take) == std::end(entry->unanswered))
		{
			std::copy_backward(entry->unanswered, std::end(entry->unanswered) - 1, std::end(entry->unanswered));
			entry->unanswered[0] = take;
			sweeps = true;
		}
	if (sweeps && entry->back_at != now)
		ask_for_sweep(entry, now);
	return sweeps || has_returned || entry->back_at == now || entry->is_punctual != was_punctual;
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
	AwaitedQueues::init("queen awaited queues");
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
	roster_caller.is_paced |= news->is_paced;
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
		entry->first_call = entry->last_call = entry->declare_at = now;
		*is_new = true;
	}

	const bool is_witness = news->kind >= WorkerCallKind::witness_alive;
	/* the application's own transaction may take as long as it likes */
	const LocalTransactionId transaction =
		IsTransactionBlock() ? InvalidLocalTransactionId : proc_lxid(my_proc_number());
	RosterSession *session = my_session();

	if (is_witness || news->backend_pid != 0)
		session->route = route_of_session(!roster_caller.is_direct);
	*session = {entry->key, session->route,	 roster_caller.is_direct, false, transaction, MyProcPid,
				now,		session->pooler, session->pooled_at};
	end_stalled_calls(entry, now);

	const bool is_news =
		is_witness ? note_witness(entry, news->kind == WorkerCallKind::witness_gone, now) : note_news(entry, news, now);
	const RosterEntry copy = *entry;

	LWLockRelease(&roster->lock.lock);
	if (copy.woken && copy.waiter != 0)
		ProcSendSignal(copy.waiter - 1);
	if (is_news)
		wake_keeper();
	return copy;
}

void
roster_change(uint64 key, FunctionRef<void(RosterEntry *entry)> change)
{
	if (roster == nullptr || key == 0)
		return;
	LWLockAcquire(&roster->lock.lock, LW_EXCLUSIVE);
	if (RosterEntry *entry = find(key))
		change(entry);
	LWLockRelease(&roster->lock.lock);
}

void
roster_wait_begin()
{
	bool has_returned = false;

	roster_change(roster_caller.key, [&](RosterEntry *entry) {
		if (entry->waiter != 0)
			ProcSendSignal(entry->waiter - 1);
		entry->waiter = my_proc_number() + 1;
		my_session()->is_waiting = true;
		has_returned = entry->pooled && entry->last_call > entry->wait_ended_at + prompt;
		if (has_returned)
			entry->absent_since = entry->wait_ended_at;
		(has_returned ? entry->reachable_since : entry->served_at) = entry->last_call;
	});
	if (has_returned)
		wake_keeper();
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
	if (roster != nullptr && roster_caller.key != 0)
		my_session()->is_waiting = false;
	roster_change(roster_caller.key, [](RosterEntry *entry) {
		if (entry->waiter != my_proc_number() + 1)
			return;
		entry->waiter = 0;
		entry->woken = false;
		entry->last_call = entry->wait_ended_at = GetCurrentTimestamp();
	});
}

void
roster_note_reset()
{
	if (roster != nullptr && roster_caller.is_direct && my_session()->key != 0)
		leave_session(roster_caller.is_paced);
}

void
roster_note_transaction()
{
	roster_change(roster_caller.key, [](RosterEntry *) {
		my_session()->transaction = proc_lxid(my_proc_number());
		my_session()->called_at = GetCurrentTimestamp();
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

LocalArray<RosterSession>
roster_read_sessions()
{
	LocalArray<RosterSession> sessions = {};

	LWLockAcquire(&roster->lock.lock, LW_SHARED);
	for (const RosterSession &session : std::span(roster->sessions, (Size) MaxBackends))
		if (session.key != 0)
			sessions.append(session);
	LWLockRelease(&roster->lock.lock);
	return sessions;
}

bool
roster_take_news()
{
	static constinit uint32 seen = 0;
	const uint32 before = seen;

	seen = roster->news;
	return seen != before;
}

} // namespace queen
