/*
 * shared_ledger.cpp: the ledger's shared memory. See shared_ledger.h.
 *
 * Never raises. Initialized in the postmaster.
 */
#include "limits/shared_ledger.h"

#include "server/clock.h"
#include "server/settings.h"
#include "server/shared_memory.h"

namespace queen
{

constinit SharedLedger *shared_ledger = nullptr;

static Size
measure()
{
	return sizeof(SharedLedger) + (Size) setting_limits_size * 1024;
}

static void
lay_out(void *memory)
{
	auto *shared = (SharedLedger *) memset(memory, 0, sizeof(SharedLedger));

	LWLockInitialize(&shared->lock, LWLockNewTrancheId("queen_limits"));
	shared->data = ledger::create(shared + 1, measure() - sizeof(SharedLedger));
}

static void
forget_database(Oid database)
{
	with_ledger([&](ledger::Ledger &data) { ledger::forget_database(data, database); });
}

void
ledger_init()
{
	static constinit const SharedPart part = {"queen limits",  0,	   lay_out, attach_to<shared_ledger>,
											  forget_database, measure};

	shared_memory_join(&part);
}

ledger::Now
ledger_now()
{
	return {GetCurrentTimestamp(), monotonic_now()};
}

} // namespace queen
