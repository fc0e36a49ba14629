/*
 * lock_counts.cpp: counts the locks that a session takes. queen_test--1.0.sql describes each function.
 *
 * The tests' library is linked with --wrap=LWLockAcquire, so all of queen's own calls come here, and none of the server's.
 */
#include "server/calls/errors.h"
#include "server/calls/result_rows.h"

namespace queen
{

namespace
{

struct Acquired
{
	LWLock *lock;
	LWLockMode mode;
	int64 times;
};

constinit bool counting = false;
constinit Acquired acquired[256] = {};
constinit size_t acquired_count = 0;

void
count_acquisition(LWLock *lock, LWLockMode mode)
{
	size_t i = 0;

	while (i < acquired_count && (acquired[i].lock != lock || acquired[i].mode != mode))
		i++;
	if (i == lengthof(acquired))
		return;
	if (i == acquired_count)
		acquired[acquired_count++] = {lock, mode, 0};
	acquired[i].times++;
}

/* Call visit(relation, in_use) for each fast-path slot. A slot has three bits, and a group sixteen slots. */
template <typename Visit>
void
each_slot(Visit visit)
{
#ifdef FP_LOCK_SLOTS_PER_GROUP
	const std::span<const uint64> groups = {MyProc->fpLockBits, (size_t) FastPathLockGroupsPerBackend};
#else
	const std::span<const uint64> groups = {&MyProc->fpLockBits, 1};
#endif

	LWLockAcquire(&MyProc->fpInfoLock, LW_EXCLUSIVE);
	for (size_t slot = 0; slot < groups.size() * 16; slot++)
		visit(MyProc->fpRelId[slot], (groups[slot / 16] >> (slot % 16 * 3) & 7) != 0);
	LWLockRelease(&MyProc->fpInfoLock);
}

} // namespace

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names */
extern "C" bool __real_LWLockAcquire(LWLock *lock, LWLockMode mode);
extern "C" bool __wrap_LWLockAcquire(LWLock *lock, LWLockMode mode);

bool
__wrap_LWLockAcquire(LWLock *lock, LWLockMode mode)
{
	if (unlikely(counting))
		count_acquisition(lock, mode);
	return __real_LWLockAcquire(lock, mode);
}
/* NOLINTEND(bugprone-reserved-identifier) */

SQL_FUNCTION(queen_count_locks)
{
	each_slot([](Oid &relation, bool in_use) { relation = in_use ? relation : InvalidOid; });
	acquired_count = 0;
	counting = true;
	PG_RETURN_VOID();
}

/* A released slot keeps its relation's OID, and the server fills slots in a fixed order. */
SQL_FUNCTION(queen_fast_path)
{
	const bool was_counting = counting;
	int64 held = 0;
	int64 peak = 0;

	counting = false;
	each_slot([&](Oid relation, bool in_use) {
		held += in_use;
		peak += OidIsValid(relation);
	});
	counting = was_counting;
	return make_row(fcinfo, {held, peak});
}

SQL_FUNCTION(queen_lwlocks)
{
	counting = false;
	InitMaterializedSRF(fcinfo, 0);
	for (const Acquired &one : std::span(acquired, acquired_count))
		put_row(fcinfo, {GetLWLockIdentifier(PG_WAIT_LWLOCK, one.lock->tranche), (int64) (intptr_t) one.lock,
						 one.mode == LW_EXCLUSIVE, one.times});
	return (Datum) 0;
}

} // namespace queen
