/*
 * keeper_presence.cpp: which databases have a keeper. See keeper_presence.h.
 *
 * Raises only at server start. No locks: each slot has one writer at a time. Runs in every process.
 */
#include "server/processes/keeper_presence.h"

#include <atomic>

#include "server/memory/shared_memory.h"

namespace queen
{

namespace
{

struct Board
{
	std::atomic<uint32> changes; /* incremented after each change of a slot */
	int slots;
	std::atomic<Oid> databases[FLEXIBLE_ARRAY_MEMBER];
};
static_assert(std::atomic<uint32>::is_always_lock_free);

constinit Board *board = nullptr;
using Wake = void (*)(Oid database);
constinit Wake wake_keeper = nullptr;

void
lay_out(void *memory)
{
	Board *b = (Board *) memory;

	b->changes.store(1, std::memory_order_relaxed);
	b->slots = max_worker_processes;
	for (int i = 0; i < b->slots; i++)
		b->databases[i].store(InvalidOid, std::memory_order_relaxed);
}

Size
measure()
{
	return offsetof(Board, databases) + sizeof(std::atomic<Oid>) * (Size) max_worker_processes;
}

} // namespace

bool
keeper_is_present()
{
	static constinit uint32 seen = 0;
	static constinit bool attended = false;
	uint32 now;

	if (board == nullptr)
		return false;
	now = board->changes.load(std::memory_order_acquire);
	if (now == seen)
		return attended;
	attended = false;
	for (int i = 0; i < board->slots && !attended; i++)
		attended = board->databases[i].load(std::memory_order_relaxed) == MyDatabaseId;
	seen = now;
	return attended;
}

int
worker_slots_taken()
{
	int taken = 0;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		const PGPROC *process = &ProcGlobal->allProcs[i];

		/* a process that has gone may leave its pid */
		taken += (const void *) process->procgloballist == (const void *) &ProcGlobal->bgworkerFreeProcs &&
				 process->pid != 0 && BackendPidGetProc(process->pid) == process;
	}
	return taken;
}

bool
keeper_lacks_slot()
{
	return board != nullptr && !keeper_is_present() && worker_slots_taken() >= max_worker_processes;
}

void
keeper_presence_set(int slot, Oid database)
{
	board->databases[slot].store(database, std::memory_order_relaxed);
	board->changes.fetch_add(1, std::memory_order_release);
}

void
keeper_wake()
{
	if (wake_keeper != nullptr && keeper_is_present())
		wake_keeper(MyDatabaseId);
}

void
keeper_presence_set_waker(void (*ring)(Oid database))
{
	wake_keeper = ring;
}

void
keeper_presence_init()
{
	static constinit const SharedPart part = {"queen keeper presence", 0, lay_out, attach_to<board>, nullptr, measure};

	shared_memory_join(&part);
}

} // namespace queen
