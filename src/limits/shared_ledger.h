/*
 * shared_ledger.h: the ledgers (core/ledger) in shared memory, and their locks. There are none unless queen is preloaded.
 *
 * Nothing here raises or allocates. Callbacks run under an LWLock, and must not either.
 */
#ifndef QUEEN_LIMITS_SHARED_LEDGER_H
#define QUEEN_LIMITS_SHARED_LEDGER_H

#include "core/ledger/ledger.h"
#include "server/memory/shared_memory.h"
#include "server/pg.h"

namespace queen
{

namespace ledger = core::ledger;

struct SharedLedger
{
	LWLockPadded locks[ledger::ledger_count];
	ledger::Pool *pool;
	pg_atomic_uint64 next_check;	/* no scope is checked against the tables before this time */
	pg_atomic_uint64 stores_wanted; /* counts the times that Scope::store_wanted was set */
	/* By a hash of the scope, and never cleared: queues that have never had a limit need not take a lock. */
	bool has_permits[16384];
};

extern SharedLedger *shared_ledger;

extern const SharedPart ledger_shared_part;

ledger::Now ledger_now();

/* Sweep one scope of the next ledger, unless that is busy. */
void ledger_sweep();

/* A work queue has group 0. */
inline ledger::ScopeId
scope_id(Oid install_id, int64 queue_id, int64 group_id = 0)
{
	return {MyDatabaseId, install_id, queue_id, group_id};
}

/* Ids are dense, so queues and groups that were created one after the other get different ledgers. */
inline int
ledger_of(const ledger::ScopeId &id)
{
	return (int) ((murmurhash32(id.database) + (uint64) id.queue_id + 7 * (uint64) id.group_id) % ledger::ledger_count);
}

/* Call visit(ledger). */
template <typename Visit>
void
with_ledger(int number, Visit visit)
{
	if (shared_ledger == nullptr)
		return;

	LWLock *lock = &shared_ledger->locks[number].lock;

	Assert(!LWLockHeldByMe(lock));
	LWLockAcquire(lock, LW_EXCLUSIVE);
	visit(shared_ledger->pool->ledgers[number]);
	LWLockRelease(lock);
}

/* Call visit(ledger, id, scope) for each scope of a database. */
template <typename Visit>
void
each_scope(Oid database, Visit visit)
{
	for (int number = 0; number < ledger::ledger_count; number++)
		with_ledger(number, [&](ledger::Ledger &data) {
			ledger::each_scope(data, database,
							   [&](const ledger::ScopeId &id, ledger::Scope &scope) { visit(data, id, scope); });
		});
}

/* Call visit(ledger, scope) if the scope exists. */
template <typename Visit>
void
find_scope(const ledger::ScopeId &id, Visit visit)
{
	with_ledger(ledger_of(id), [&](ledger::Ledger &data) {
		if (ledger::Scope *scope = ledger::scope_find(data, id))
			visit(data, *scope);
	});
}

/* Call visit(ledger, scope, now) after ledger::scope_enter, if there is room for the scope. */
template <typename Visit>
void
enter_scope(const ledger::ScopeId &id, Visit visit)
{
	with_ledger(ledger_of(id), [&](ledger::Ledger &data) {
		const ledger::Now now = ledger_now();

		if (ledger::Scope *scope = ledger::scope_enter(data, id, now))
			visit(data, *scope, now);
	});
}

/* How many queues and groups of this installation have lacked memory in the last five minutes. */
int ledger_overflows(Oid install_id);

} // namespace queen

#endif
