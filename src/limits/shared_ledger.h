/*
 * shared_ledger.h: the ledger (core/ledger) in shared memory, and its lock. There is none unless queen is preloaded.
 *
 * Nothing here raises or allocates. Callbacks run under an LWLock, and must not either.
 */
#ifndef QUEEN_LIMITS_SHARED_LEDGER_H
#define QUEEN_LIMITS_SHARED_LEDGER_H

#include "core/ledger/ledger.h"
#include "server/pg.h"

namespace queen
{

namespace ledger = core::ledger;

struct SharedLedger
{
	LWLock lock;
	ledger::Ledger *data;
	core::Micros next_check; /* no scope is checked against the tables before this time */
	/* By a hash of the scope, and never cleared: queues that have never had a limit need not take the lock. */
	bool has_permits[16384];
};

extern SharedLedger *shared_ledger;

/* Called once by _PG_init. */
void ledger_init();

ledger::Now ledger_now();

/* A work queue is identified by its log_id and group 0, a consumer group by its queue_id and group_id. */
inline ledger::ScopeId
scope_id(Oid install_id, int64 id, int64 group_id = 0)
{
	return {MyDatabaseId, install_id, id, group_id};
}

/* Call visit(ledger). */
template <typename Visit>
void
with_ledger(Visit visit)
{
	if (shared_ledger == nullptr)
		return;
	Assert(!LWLockHeldByMe(&shared_ledger->lock));
	LWLockAcquire(&shared_ledger->lock, LW_EXCLUSIVE);
	visit(*shared_ledger->data);
	LWLockRelease(&shared_ledger->lock);
}

/* Call visit(ledger, scope) if the scope exists. */
template <typename Visit>
void
find_scope(const ledger::ScopeId &id, Visit visit)
{
	with_ledger([&](ledger::Ledger &data) {
		if (ledger::Scope *scope = ledger::scope_find(data, id))
			visit(data, *scope);
	});
}

/* Call visit(ledger, scope, now) after ledger::scope_enter, if there is room for the scope. */
template <typename Visit>
void
enter_scope(const ledger::ScopeId &id, Visit visit)
{
	with_ledger([&](ledger::Ledger &data) {
		const ledger::Now now = ledger_now();

		if (ledger::Scope *scope = ledger::scope_enter(data, id, now))
			visit(data, *scope, now);
	});
}

} // namespace queen

#endif
