/*
 * shared_memory.cpp: memory that all processes share. See shared_memory.h.
 *
 * Raises only at server start, for lack of memory. Locks: AddinShmemInitLock. The memory hooks run in the postmaster,
 * at its start and after a crash; backends inherit the pointers.
 */
#include "server/memory/shared_memory.h"

#include "server/object_changes.h"

namespace queen
{

namespace
{

constexpr int max_parts = 48;

constinit const SharedPart *parts[max_parts] = {};
constinit int part_count = 0;
constinit shmem_request_hook_type next_request_hook = nullptr;
constinit shmem_startup_hook_type next_startup_hook = nullptr;

Size
size_of(const SharedPart *part)
{
	return part->measure != nullptr ? part->measure() : part->size;
}

void
forget_reused_database(ObjectAccessType access, Oid class_id, Oid object_id)
{
	if (access != OAT_POST_CREATE || class_id != DatabaseRelationId)
		return;
	for (int i = 0; i < part_count; i++)
		if (parts[i]->forget_database != nullptr)
			parts[i]->forget_database(object_id);
}

} // namespace

static void
queen_shmem_request()
{
	if (next_request_hook != nullptr)
		next_request_hook();
	for (int i = 0; i < part_count; i++)
		RequestAddinShmemSpace(MAXALIGN(size_of(parts[i])));
}

static void
queen_shmem_startup()
{
	if (next_startup_hook != nullptr)
		next_startup_hook();
	LWLockAcquire(AddinShmemInitLock, LW_EXCLUSIVE);
	for (int i = 0; i < part_count; i++)
	{
		bool found;
		void *memory = ShmemInitStruct(parts[i]->name, size_of(parts[i]), &found);

		if (!found && parts[i]->lay_out != nullptr)
			parts[i]->lay_out(memory);
		else if (!found)
			memset(memory, 0, size_of(parts[i]));
		parts[i]->attach(memory);
	}
	LWLockRelease(AddinShmemInitLock);
}

void
shared_memory_join(const SharedPart *part)
{
	if (!process_shared_preload_libraries_in_progress)
		return;
	if (part_count == 0)
	{
		next_request_hook = shmem_request_hook;
		shmem_request_hook = queen_shmem_request;
		next_startup_hook = shmem_startup_hook;
		shmem_startup_hook = queen_shmem_startup;
		object_changes_listen(forget_reused_database);
	}
	Assert(part_count < max_parts);
	parts[part_count++] = part;
}

} // namespace queen
