/*
 * group_creator.cpp: creating a group in a background worker. See group_creator.h.
 *
 * Raises when the session is cancelled. Locks: the group's name while the worker runs. The worker locks what a
 * subscription does, and waits a second at most. Runs in backends and in that worker.
 */
#include "log/catalog/group_creator.h"

#include "log/catalog/groups.h"
#include "server/processes/one_shot_worker.h"
#include "server/transactions/locks.h"

/* The function that the postmaster starts the worker with. */
extern "C"
{
extern PGDLLEXPORT void queen_group_main(Datum arg);
}

namespace queen
{

namespace
{

/* Passed to the worker. A group with a longer name is created without a worker. */
struct Request
{
	int64 queue_id;
	uint8 size;
	char name[one_shot_request_size - sizeof(int64) - sizeof(uint8)];
};
static_assert(sizeof(Request) == one_shot_request_size);

void
create(const Request *request)
{
	QueueRow queue;
	GroupRow group;

	/* the extension or the queue may not be committed yet */
	if (!OidIsValid(get_extension_oid("queen", true)))
		return;
	if (queue_find_by_id(request->queue_id, &queue))
		(void) group_find_or_subscribe(&queue.tenant, request->queue_id, {request->name, request->size}, &group);
}

/* Start the worker and wait for it to exit. If no slot is free, the caller's transaction creates the group. */
void
run_worker(const Request *request)
{
	if (!one_shot_run("queen group", "queen: new consumer group", "queen_group_main", request, sizeof(*request)))
		ereport(
			WARNING,
			(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
			 errmsg("no background worker is free to create consumer group \"%.*s\"", (int) request->size,
					request->name),
			 errdetail("This transaction creates it: other consumers of the group wait for its end, and if it rolls "
					   "back, the group does not exist and the failure is not counted."),
			 errhint("Increase \"max_worker_processes\", or call queen.subscribe() before the first queen.pop().")));
}

LOCKTAG
create_lock(const QueueRow *queue, Name name)
{
	const uint32 hash = hash_bytes((const unsigned char *) name.data, name.size);

	return lock_tag(LockClass::create_group, (uint64) queue->queue_id << 32 | hash);
}

} // namespace

void
group_create_in_worker(const QueueRow *queue, Name name)
{
	const LOCKTAG tag = create_lock(queue, name);
	Request request = {};
	GroupRow group;

	/* the worker could not see a queue that is not committed */
	Assert(!queue->own);
	if (name.size > (int) sizeof(request.name))
		return;
	request.queue_id = queue->queue_id;
	request.size = (uint8) name.size;
	memcpy(request.name, name.data, (Size) name.size);
	/* concurrent first pops need only one worker */
	lock_wait(tag, ExclusiveLock);
	if (!group_find(queue->queue_id, name, &group))
		run_worker(&request);
	lock_release(tag, ExclusiveLock);
}

void
group_await_creation(const QueueRow *queue, Name name)
{
	const LOCKTAG tag = create_lock(queue, name);

	lock_wait(tag, ShareLock);
	lock_release(tag, ShareLock);
}

} // namespace queen

void
queen_group_main(Datum arg)
{
	using namespace queen;
	Request request;

	memcpy(&request, one_shot_begin(), sizeof(request));
	create(&request);
	one_shot_end();
}
