/*
 * gates_memory.h: the layout of the gates. Private to this folder.
 */
#ifndef QUEEN_WAKEUP_GATES_MEMORY_H
#define QUEEN_WAKEUP_GATES_MEMORY_H

#include "core/bucket.h"
#include "core/gate.h"
#include "server/settings.h"
#include "wakeup/gates.h"
#include "wakeup/notify_queue.h"

namespace queen
{

/* A process waits at one gate of each side at most. */
constexpr int wait_sides = 2;
constexpr int side_work = 0;
constexpr int side_event = 1;

constexpr uint32 buckets = 1024; /* of each side */
constexpr uint32 gate_locks = 64;

/* A process at a gate. Links are index + 1. The gate's lock protects all but told, which its owner clears. */
struct Waiter
{
	uint64 key;
	uint32 next;
	uint32 previous;
	bool listed;
	bool due;
	std::atomic<uint32> told; /* a wake that the owner has not seen yet */
};

struct SharedGate
{
	core::Gate counts;
	uint32 first; /* links to the oldest and the newest waiter */
	uint32 last;
	std::atomic<uint32> waiting; /* copy of counts.waiting, read without the lock */
	uint32 database_slot;		 /* the waiters' database, index + 1; 0: none */
	uint32 next_flagged;		 /* link to the next gate on the database's stack of flagged gates */
	bool flagged;
	std::atomic<uint64> wakes;
	std::atomic<uint64> channel; /* to be notified when candidates become ready at the ring; 0: none */
};

/* A database that has waiters, a pulse, or channels that wait for one. */
struct DatabaseSlot
{
	std::atomic<uint32> database; /* 0: unused. Changed under databases_lock */
	std::atomic<uint32> waiting;  /* at gates of work */
	std::atomic<uint32> at_rings; /* how many of those wait at a ring */
	std::atomic<int32> pulse;	  /* process number + 1 */
	std::atomic<int64> sleeps_until;
	std::atomic<uint32> flagged; /* gates with due waiters: a stack, link */
	std::atomic<uint32> flags;	 /* how many were pushed, ever */
	std::atomic<uint32> channels_flagged;
	std::atomic<uint32> channels_overrun;
	std::atomic<bool> hinted[core::hint_channels]; /* on a node: no proxy has asked for a hint since the last one */
	std::atomic<uint64> hints_sent;
	std::atomic<uint64> hints_coalesced;
	std::atomic<uint64> hints_dropped;
};

/* A channel that is to be notified. */
struct FlaggedChannel
{
	uint64 channel;
	Oid database; /* invalid: none */
};

constexpr uint32 database_slots = 1024;

struct GatesHead
{
	uint32 rings;
	std::atomic<uint32> bucket_waiters; /* processes that wait for work in a bucket */
	std::atomic<uint32> event_waiters;
	std::atomic<uint32> ring_waiters;
	LWLockPadded databases_lock;
	LWLockPadded locks[gate_locks];
	DatabaseSlot databases[database_slots];
	LWLockPadded channels_lock;
	FlaggedChannel channels[notify_room];
};

struct GatesMemory
{
	GatesHead *head;
	SharedGate *gates;					   /* rings, buckets of work, buckets of events */
	Waiter *waiters;					   /* wait_sides for each process */
	const core::hotlist::Hotlist *hotlist; /* its pool is null if there is none */
};

extern GatesMemory gates_memory;

inline LWLock *
gate_lock(uint32 gate)
{
	return &gates_memory.head->locks[gate % gate_locks].lock;
}

inline core::hotlist::Micros
wake_interval()
{
	return (core::hotlist::Micros) setting_wake_interval * 1000;
}

/* Processes whose latches are to be set when the lock is released. */
struct ToWake
{
	static constexpr uint32 room = 32;
	uint32 count;
	int numbers[room];
};

void wake_process(int number);

/* Release a gate's lock, then wake the collected waiters and the pulse (its number + 1, or 0). */
void unlock_and_wake(uint32 gate, ToWake *to_wake, int32 pulse = 0);

/* Under the gate's lock. list_add also counts the waiter. publish copies the count for readers without the lock. */
void list_add(SharedGate *gate, Waiter *waiter);
void list_remove(SharedGate *gate, Waiter *waiter);
void publish(SharedGate *gate);

/* The gate of a key on one side. */
uint32 bucket_of(int side, uint64 key);

/*
 * Under the gate's lock, promise ready candidates to the waiters for a key (0: any). Returns the pulse for
 * unlock_and_wake.
 */
int32 tell_locked(uint32 number, uint64 key, uint32 ready, core::hotlist::Micros interval, ToWake *to_wake);

/* Under the gate's lock, move count due waiters to to_wake. core/gate.h has already accounted for them. */
void take_due(SharedGate *gate, uint32 count, ToWake *to_wake);

/* Count a waiter in this database's slot, which pins it. Creates the slot if needed; returns 0 if none is free. */
uint32 database_slot_enter(bool at_ring);
void database_slot_leave(uint32 slot, bool at_ring);

/* This database's slot, or null. It is not pinned: if it is reassigned, another pulse is woken needlessly. */
DatabaseSlot *database_slot_find();

/* Drop the channels of a database whose slot is reassigned. */
void notify_forget(Oid database);

/* Under the gate's lock, hand the gate to its pulse if it has due waiters. Returns the pulse for unlock_and_wake. */
int32 flag_gate(uint32 gate);

} // namespace queen

#endif
