/*
 * shared_ledger.cpp: the ledgers' shared memory. See shared_ledger.h.
 *
 * Never raises. Initialized in the postmaster.
 */
#include "limits/shared_ledger.h"

#include "server/clock.h"
#include "server/settings.h"

namespace queen
{

constinit SharedLedger *shared_ledger = nullptr;

static Size
measure()
{
	return sizeof(SharedLedger) + ledger::measure((Size) setting_limits_size * 1024);
}

static void
lay_out(void *memory)
{
	auto *shared = (SharedLedger *) memset(memory, 0, sizeof(SharedLedger));
	const int tranche = LWLockNewTrancheId("queen_limits");

	for (LWLockPadded &padded : shared->locks)
		LWLockInitialize(&padded.lock, tranche);
	pg_atomic_init_u64(&shared->next_check, 0);
	pg_atomic_init_u64(&shared->stores_wanted, 0);
	shared->pool = ledger::create(shared + 1, (Size) setting_limits_size * 1024);
}

static void
forget_database(Oid database)
{
	for (int number = 0; number < ledger::ledger_count; number++)
		with_ledger(number, [&](ledger::Ledger &data) { ledger::forget_database(data, database); });
}

constinit const SharedPart ledger_shared_part = {"queen limits",  0,	  lay_out, attach_to<shared_ledger>,
												 forget_database, measure};

ledger::Now
ledger_now()
{
	return {GetCurrentTimestamp(), monotonic_now()};
}

void
ledger_sweep()
{
	constexpr uint32 calls_per_sweep = 4;
	static constinit uint32 calls = 0;

	if (shared_ledger == nullptr || calls++ % calls_per_sweep != 0)
		return;

	/* sessions may be short, so each starts elsewhere */
	const uint32 number = (calls / calls_per_sweep + (uint32) MyProcPid) % ledger::ledger_count;
	LWLock *lock = &shared_ledger->locks[number].lock;

	if (!LWLockConditionalAcquire(lock, LW_EXCLUSIVE))
		return;
	ledger::sweep(shared_ledger->pool->ledgers[number], ledger_now());
	LWLockRelease(lock);
}

int
ledger_overflows(Oid install_id)
{
	constexpr core::Micros within = 5 * USECS_PER_MINUTE;
	const core::Micros now = monotonic_now();
	int count = 0;

	each_scope(MyDatabaseId, [&](ledger::Ledger &, const ledger::ScopeId &id, const ledger::Scope &scope) {
		count += id.install_id == install_id && scope.overflowed_at != 0 && now - scope.overflowed_at < within;
	});
	return count;
}

} // namespace queen
