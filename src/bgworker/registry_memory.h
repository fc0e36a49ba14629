/*
 * registry_memory.h: the layout of the registry. Private to registry.cpp and registry_turns.cpp.
 */
#ifndef QUEEN_BGWORKER_REGISTRY_MEMORY_H
#define QUEEN_BGWORKER_REGISTRY_MEMORY_H

#include "bgworker/registry.h"

namespace queen
{

/* What only a process needs. It outlasts the process until the slot is reused. */
struct ProcessSlot
{
	bool is_taken;
	uint64 launch;
	uint64 rung;						  /* number of messages sent to it */
	std::atomic<core::Micros> busy_since; /* 0: it rests */
	std::atomic<core::Micros> step_began;
	int task_count;
	TaskRecord tasks[max_tasks];
};

struct Registry
{
	LWLockPadded lock;
	ConditionVariable gone;
	uint64 launches;
	ProcessRecord launcher;
	Oid pokes[max_pokes];
	int poke_count;
	bool poke_all;
	std::atomic<bool> is_starved;
	RegistryEntry *entries; /* all processes map the memory at the same address */
	ProcessSlot slots[FLEXIBLE_ARRAY_MEMBER];
};

extern Registry *registry;

/* Send a message. The caller holds the lock exclusively. */
void registry_ring(const ProcessRecord *process);

} // namespace queen

#endif
