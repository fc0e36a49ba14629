/*
 * enqueue.cpp: queen.enqueue and enqueue_batch.
 *
 * Raises. Locks: see put.cpp. Runs in backends, at any isolation level.
 */
#include <algorithm>
#include <string_view>

#include "message/arguments.h"
#include "message/headers.h"
#include "queue/quotas.h"
#include "server/guards.h"
#include "server/result_rows.h"
#include "server/rights.h"
#include "server/settings.h"
#include "server/uuids.h"
#include "timer_store/delayed.h"
#include "workqueue/dedup.h"
#include "workqueue/keys.h"

namespace queen
{

/* Store a delayed message as a timer. */
static void
enqueue_later(Name name, const WorkMessage *message)
{
	TimerMessage later = {};
	QueueRow queue;

	/* a missing queue is created when the timer fires */
	if (queue_find(setting_tenant(), name, &queue))
		queue_check_kind(&queue, QueueKind::work, hint_for_enqueue);
	reserve_queue(setting_tenant(), name, QueueKind::work);
	later.id = message->id;
	later.partition = default_partition;
	later.deliver_at = message->deliver_at;
	later.content = message->content;
	later.headers = message->headers;
	later.priority = message->priority;
	later.ttl = message->ttl;
	timer_insert_delayed(name, &later);
}

static bool
is_zero(const Interval *interval)
{
	return interval->time == 0 && interval->day == 0 && interval->month == 0;
}

static JsonbIterator *
keys_argument(FunctionCallInfo fcinfo, int argno, uint32 messages, const char *what)
{
	Jsonb *keys = batch_keys_argument(fcinfo, argno, messages, what);

	return keys != nullptr ? elements_open(keys) : nullptr;
}

namespace
{

/* A message of a batch. The names point into the arguments; their data is null if there is none. */
struct BatchJob
{
	uint32 at;
	int64 order;
	JsonbValue value;
	Name key;
	Name dedup_key;
	core::Uuid id;
};

/* Enqueue one, and leave the id of the message that stands for it in job->id. */
void
enqueue_job(PutTarget *target, WorkMessage message, DuplicateJob action, BatchJob *job)
{
	Jsonb *content = JsonbValueToJsonb(&job->value);

	if (job->key.data != nullptr)
		message.headers = headers_with_key(nullptr, job->key);
	message_check_size(VARSIZE_ANY_EXHDR(content), message.headers);
	message.content = JsonbPGetDatum(content);
	message.id = job->id;
	message.order = job->order;
	if (job->dedup_key.data == nullptr || work_dedup_claim(target, job->dedup_key, action, &message))
		put_message(target, &message);
	job->id = message.id;
}

} // namespace

QUEEN_FUNCTION(queen_enqueue)
QUEEN_FUNCTION(queen_enqueue_batch)

/* queen.enqueue(queue, message jsonb, priority, ttl, headers, delay, deliver_at, key, dedup_key, on_duplicate) returns uuid */
Datum
queen_enqueue(PG_FUNCTION_ARGS)
{
	WorkMessage message = {};
	PutTarget target;
	Jsonb *content;
	Name queue;

	guard_write("queen.enqueue()");
	queue = queue_argument(fcinfo, Right::producer);
	if (PG_ARGISNULL(1))
		raise_null_argument("message");
	message.priority = priority_argument(fcinfo, 2);
	message.ttl = ttl_argument(fcinfo, 3);
	message.headers = headers_with_key_argument(headers_traced(headers_argument(fcinfo, 4)), fcinfo, 7);
	content = PG_GETARG_JSONB_P(1);
	message_check_size(VARSIZE_ANY_EXHDR(content), message.headers);
	message.content = JsonbPGetDatum(content);
	message.id = message_id_mint(message_id_time());

	const bool later = !PG_ARGISNULL(5) || !PG_ARGISNULL(6);

	message.deliver_at = later ? deliver_at_argument(fcinfo, 6, 5) : 0;
	message.scheduled = !PG_ARGISNULL(6) || (later && !is_zero(PG_GETARG_INTERVAL_P(5)));

	const DuplicateJob action = duplicate_job_argument(fcinfo, 9);
	bool add = true;

	if (!later || has_argument(fcinfo, 8))
	{
		put_open(&target, setting_tenant(), queue, setting_auto_create);
		if (has_argument(fcinfo, 8))
			add = work_dedup_claim(&target, name_argument(fcinfo, 8, "dedup_key"), action, &message);
		if (add && !later)
			put_message(&target, &message);
		put_close(&target);
	}
	if (add && later)
		enqueue_later(queue, &message);
	return uuid_to_datum(message.id);
}

/* queen.enqueue_batch(queue, messages jsonb, priority, ttl, key, keys, dedup_keys, on_duplicate) returns setof uuid */
Datum
queen_enqueue_batch(PG_FUNCTION_ARGS)
{
	const uint64 ms = message_id_time(); /* read the clock once for the batch */
	MemoryContext per_message;
	JsonbIterator *elements;
	WorkMessage message = {};
	PutTarget target;
	Jsonb *messages;
	uint32 count;
	Name queue;

	guard_write("queen.enqueue_batch()");
	queue = queue_argument(fcinfo, Right::producer);
	messages = messages_argument(fcinfo, 1, "queen.enqueue()");
	count = JB_ROOT_COUNT(messages);
	message.priority = priority_argument(fcinfo, 2);
	message.ttl = ttl_argument(fcinfo, 3);
	message.headers = headers_with_key_argument(nullptr, fcinfo, 4);

	JsonbIterator *keys = keys_argument(fcinfo, 5, count, "key");
	JsonbIterator *dedup_keys = keys_argument(fcinfo, 6, count, "dedup_key");
	const DuplicateJob action = duplicate_job_argument(fcinfo, 7);

	InitMaterializedSRF(fcinfo, MAT_SRF_USE_EXPECTED_DESC);
	put_open(&target, setting_tenant(), queue, setting_auto_create);
	elements = elements_open(messages);
	per_message = AllocSetContextCreate(CurrentMemoryContext, "queen enqueue_batch", ALLOCSET_DEFAULT_SIZES);

	/* dedup_keys are locked in byte order, which single calls can follow too; without them there is nothing to sort */
	const uint32 piece = dedup_keys != nullptr ? Max(count, 1U) : 1;
	BatchJob *jobs = (BatchJob *) palloc_extended(sizeof(BatchJob) * piece, MCXT_ALLOC_HUGE);

	for (uint32 first = 0; first < count; first += piece)
	{
		for (uint32 i = 0; i < piece; i++)
		{
			BatchJob *job = &jobs[i];

			*job = {first + i, put_next_order(&target), elements_next(&elements)};
			job->id = message_id_mint(ms);
			if (keys != nullptr && !batch_key_next(&keys, job->at, &job->key, "key"))
				job->key = {};
			if (dedup_keys == nullptr || !batch_key_next(&dedup_keys, job->at, &job->dedup_key))
				job->dedup_key = {};
			CHECK_FOR_INTERRUPTS();
		}
		std::sort(jobs, jobs + piece, [](const BatchJob &a, const BatchJob &b) {
			const int order = std::string_view(a.dedup_key.data, (Size) a.dedup_key.size)
								  .compare({b.dedup_key.data, (Size) b.dedup_key.size});

			return order != 0 ? order < 0 : a.at < b.at;
		});
		for (uint32 i = 0; i < piece; i++)
		{
			MemoryContext caller = MemoryContextSwitchTo(per_message);

			enqueue_job(&target, message, action, &jobs[i]);
			MemoryContextSwitchTo(caller);
			MemoryContextReset(per_message);
			CHECK_FOR_INTERRUPTS();
		}
		std::sort(jobs, jobs + piece, [](const BatchJob &a, const BatchJob &b) { return a.at < b.at; });
		for (uint32 i = 0; i < piece; i++)
			put_row(fcinfo, {(const pg_uuid_t *) jobs[i].id.bytes});
	}
	put_close(&target);
	return (Datum) 0;
}

} // namespace queen
