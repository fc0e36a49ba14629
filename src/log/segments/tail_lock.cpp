/*
 * tail_lock.cpp: a light lock on a partition's cached tail. See tail_lock.h.
 *
 * Each process has one request, which it links into the holders or the waiters of a hash bucket. So partitions share
 * only spinlocks, and a lock survives the eviction of its tail.
 *
 * Raises when a wait is cancelled. Runs in backends and workers.
 */
#include "log/segments/tail_lock.h"

#include "server/clock.h"
#include "server/settings.h"
#include "server/transactions/xact.h"

namespace queen
{
namespace
{

constexpr uint32 bucket_count = 256;

/* A release wakes only the first waiter. In case that one is stopped, the others retry at this interval. */
constexpr long retry_ms = 100;

/* Limits for yielding before a sleep. Each yield returns at once on an idle processor, and late on a busy one. */
constexpr int max_yields = 32;
constexpr long max_yield_ms = 10;

/* Protected by the bucket's spinlock while it is linked. */
struct alignas(64) Request
{
	dlist_node node; /* must be first */
	int64 partition_id;
	Oid database;
	TransactionId xid;
	Latch *latch;
	bool woken;		/* has yet to retry, so there is no need to wake it again */
	long waited_ms; /* as of its last retry */
};

struct alignas(64) LockBucket
{
	slock_t mutex;
	dlist_head holders;
	dlist_head waiters; /* oldest first */
};

/* In shared memory, followed by the requests. */
constinit LockBucket *lock_buckets = nullptr;

/* Where this process's request is linked, if anywhere. */
constinit LockBucket *my_bucket = nullptr;

Request *
my_request()
{
	Assert(my_proc_number() < MaxBackends);
	return (Request *) (lock_buckets + bucket_count) + my_proc_number();
}

Size
measure_locks()
{
	return sizeof(LockBucket) * bucket_count + sizeof(Request) * (Size) MaxBackends;
}

void
lay_out_locks(void *memory)
{
	for (LockBucket &bucket : std::span((LockBucket *) memory, bucket_count))
	{
		SpinLockInit(&bucket.mutex);
		dlist_init(&bucket.holders);
		dlist_init(&bucket.waiters);
	}
}

/* The first request for a partition of this database. dlist_foreach does not compile as C++. */
Request *
find_request(dlist_head *list, int64 partition_id)
{
	for (dlist_node *node = list->head.next; node != &list->head; node = node->next)
	{
		Request *request = (Request *) node;

		if (request->partition_id == partition_id && request->database == MyDatabaseId)
			return request;
	}
	return nullptr;
}

/* Has the first waiter been overtaken for longer than anyone yields? The caller holds the spinlock. */
bool
waiter_starves(LockBucket *bucket, int64 partition_id)
{
	const Request *first = find_request(&bucket->waiters, partition_id);

	return first != nullptr && first->waited_ms >= max_yield_ms;
}

/*
 * Link the request as the holder if the lock is free. Otherwise link it as a waiter, unless the caller would rather
 * yield. That is refused while a waiter starves: processes that yield could pass the lock among themselves forever.
 */
bool
try_lock(LockBucket *bucket, Request *request, bool rather_yield)
{
	bool granted;

	SpinLockAcquire(&bucket->mutex);
	granted = find_request(&bucket->holders, request->partition_id) == nullptr;
	if (granted || !rather_yield || waiter_starves(bucket, request->partition_id))
	{
		dlist_push_tail(granted ? &bucket->holders : &bucket->waiters, &request->node);
		my_bucket = bucket;
	}
	SpinLockRelease(&bucket->mutex);
	return granted;
}

/*
 * A holder needs a few microseconds, unless it has been preempted. Spinning does not help it then, and if all others
 * sleep, each needs a signal and a context switch to go on. The list is read without the spinlock, so as not to delay
 * the release; a stale answer only changes how long we yield.
 */
void
yield_to_holder(const LockBucket *bucket, int64 start)
{
	const volatile dlist_node *holders = &bucket->holders.head;
	const int64 deadline = start + max_yield_ms * 1000;

	for (int i = 0; i < max_yields && holders->next != holders && monotonic_now() < deadline; i++)
		sched_yield();
}

/* A waiter that fails keeps its place, so those who overtake it soon queue up behind it. */
bool
retry(Request *request, long waited_ms)
{
	bool granted;

	SpinLockAcquire(&my_bucket->mutex);
	request->woken = false;
	request->waited_ms = waited_ms;
	granted = find_request(&my_bucket->holders, request->partition_id) == nullptr;
	if (granted)
	{
		dlist_delete(&request->node);
		dlist_push_tail(&my_bucket->holders, &request->node);
	}
	SpinLockRelease(&my_bucket->mutex);
	return granted;
}

bool
wait_for_lock(Request *request, int64 start)
{
	static constinit uint32 known_wait_event = 0;
	const uint32 wait_event = named_wait_event("QueenAppend", &known_wait_event);
	const long ours = setting_flush_timeout > 0 ? setting_flush_timeout : PG_INT32_MAX;
	/* as in within_flush_timeout */
	const long limit = LockTimeout > 0 && !transaction_flushing() ? Min(ours, (long) LockTimeout) : ours;

	for (long waited = (long) ((monotonic_now() - start) / 1000); waited < limit;)
	{
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, Min(retry_ms, limit - waited),
						 wait_event);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
		waited = (long) ((monotonic_now() - start) / 1000);
		if (retry(request, waited))
			return true;
	}
	tail_unlock();
	if (limit < ours)
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("canceling statement due to lock timeout")));
	return false;
}

} // namespace

constinit const SharedPart tail_lock_shared_part = {"queen tail locks",		 0,		  lay_out_locks,
													attach_to<lock_buckets>, nullptr, measure_locks};

bool
tail_lock(int64 partition_id)
{
	LockBucket *bucket;
	Request *request;
	int64 start;

	if (lock_buckets == nullptr)
		return true;
	/* linking the request twice would corrupt the lists */
	if (my_bucket != nullptr)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("cannot lock two partition tails at once")));
	request = my_request();
	*request = {{}, partition_id, MyDatabaseId, GetTopTransactionIdIfAny(), MyLatch, false, 0};
	bucket = &lock_buckets[hash_combine(murmurhash32((uint32) partition_id), MyDatabaseId) % bucket_count];
	if (try_lock(bucket, request, true))
		return true;
	start = monotonic_now();
	if (my_bucket == nullptr)
	{
		yield_to_holder(bucket, start);
		if (try_lock(bucket, request, false))
			return true;
	}
	return wait_for_lock(request, start);
}

void
tail_unlock()
{
	Latch *wake = nullptr;
	Request *request;
	Request *next;

	if (my_bucket == nullptr)
		return;
	request = my_request();
	SpinLockAcquire(&my_bucket->mutex);
	dlist_delete(&request->node);
	/* a waiter that gives up wakes the next one, too: it may have consumed a wakeup */
	next = find_request(&my_bucket->waiters, request->partition_id);
	if (next != nullptr && !next->woken)
	{
		next->woken = true;
		wake = next->latch;
	}
	SpinLockRelease(&my_bucket->mutex);
	my_bucket = nullptr;
	if (wake != nullptr)
		SetLatch(wake);
}

bool
holds_tail_lock(int64 partition_id)
{
	return lock_buckets == nullptr || (my_bucket != nullptr && my_request()->partition_id == partition_id);
}

bool
holds_any_tail_lock()
{
	return my_bucket != nullptr;
}

void
tail_lock_each_blocking(FunctionRef<void(int64 partition_id, TransactionId holder)> visit)
{
	struct Blocking
	{
		int64 partition_id;
		TransactionId holder;
	};
	Blocking *found;

	if (lock_buckets == nullptr)
		return;
	found = (Blocking *) palloc(sizeof(Blocking) * (Size) MaxBackends);
	for (LockBucket &bucket : std::span(lock_buckets, bucket_count))
	{
		int count = 0;

		SpinLockAcquire(&bucket.mutex);
		for (dlist_node *node = bucket.holders.head.next; node != &bucket.holders.head; node = node->next)
		{
			const Request *holder = (const Request *) node;
			const Request *waiter = find_request(&bucket.waiters, holder->partition_id);

			if (holder->database == MyDatabaseId && waiter != nullptr && waiter->waited_ms >= retry_ms)
				found[count++] = {holder->partition_id, holder->xid};
		}
		SpinLockRelease(&bucket.mutex);
		for (int i = 0; i < count; i++)
			visit(found[i].partition_id, found[i].holder);
	}
	pfree(found);
}

} // namespace queen
