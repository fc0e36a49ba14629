/*
 * dedup.h: deduplication in work queues, by queen.job_keys. All functions raise.
 */
#ifndef QUEEN_WORKQUEUE_PUT_DEDUP_H
#define QUEEN_WORKQUEUE_PUT_DEDUP_H

#include "message/entrance.h"
#include "workqueue/put/put.h"

namespace queen
{

enum class DuplicateJob
{
	drop,
	replace,
	error,
};

/* What a call says about duplicates of a job. */
struct Uniqueness
{
	Name key; /* its data is null if there is none */
	DuplicateJob action;
	int64 window; /* 0: none */
};

struct JobKey;

/* bare_key_find of jobs/bare_keys, which depends on this folder. Set by _PG_init. */
using BareKeyHook = bool (*)(const QueueRow *queue, Name dedup_key, Name type, JobKey *found);
extern BareKeyHook bare_key_hook;

/* The argument on_duplicate. 22004, 22023. */
DuplicateJob duplicate_job_argument(FunctionCallInfo fcinfo, int argno);

core::Uuid dedup_hash_of(Name dedup_key);

[[noreturn]] void raise_dedup_key_locked(Name dedup_key, const char *queue);

/*
 * Give a dedup_key to a message that the caller then adds. For a duplicate that is dropped, returns false and sets
 * message->id to the earlier message's, unless that would let the role read a job of another. Waits up to
 * queen.flush_timeout for another producer of the key (QN002).
 */
bool work_dedup_claim(PutTarget *target, const Entrance &entrance, const Uniqueness &unique, WorkMessage *message);

enum class KeyClaim
{
	granted,
	dropped,
	busy, /* an open transaction has the key or its job */
};

/* The same without waiting, for a cron rule's job, which has its hash. */
KeyClaim work_dedup_try_claim(const pg_uuid_t *tenant, Name queue, WorkMessage message);

/* Give a key, unless it is nil or taken, back to a job that returns. A target waits for producers for a second in all. */
void work_dedup_reclaim(PutTarget *target, const core::Uuid &hash, const core::Uuid &id);

/* The same for a dead job that must not run beside or after a newer one with its key. 55000, QN002. */
void work_dedup_insist(PutTarget *target, const core::Uuid &hash, const core::Uuid &id);

/* Has a job's dedup_key passed to another job that is yet to run? Locks the key, and the caller must bound that wait. */
bool work_dedup_has_passed(const QueueRow *queue, Name dedup_key, const core::Uuid &from);

/* This transaction has ended a job: enqueue the duplicate that it dropped for it, if there is one. */
void work_dedup_continue(const QueueRow *queue, const core::Uuid &ended);

/* Delete keys that no longer reject anything, as sweep_step does, and end jobs that were cancelled or replaced. */
bool work_dedup_expire_step(BlockNumber *next);

} // namespace queen

#endif
