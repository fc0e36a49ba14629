/*
 * worker_deliveries.cpp: what the server tells a worker about each delivery. See worker_deliveries.h.
 *
 * Raises for memory, and for JSON that cannot be normalized. No locks. Runs in backends.
 */
#include "message/worker_deliveries.h"

#include "limits/admission.h"
#include "message/awaited_queues.h"
#include "server/calls/json.h"

namespace queen
{

namespace
{

/* An outcome that nothing waits for may wait so long for the next call. A kill repeats what has not been reported. */
constexpr int64 outcome_patience = 50'000;

/* Larger JSON might not fit into a jsonb. */
constexpr Size max_normalized_size = 32000000;

void
write_json(WorkerDeliveries *deliveries, const char *key, std::string_view json)
{
	if (deliveries->inlines)
		deliveries->out->raw(key, json);
	else
		deliveries->out->string(key, json);
}

} // namespace

void
worker_delivery_begin(WorkerDeliveries *deliveries, const QueueRow *queue, const void *lease, int32 attempt,
					  int32 max_attempts, int32 crashes, bool is_urgent)
{
	const Lessee *lessee = deliveries->lessee;
	const int64 slept = lessee->called_at != 0 ? Max(GetCurrentTimestamp() - lessee->called_at, 0) : 0;
	JsonWriter *out = deliveries->out;

	deliveries->count++;
	out->open(nullptr, '{');
	out->string("queue", queue->name);
	out->uuid("lease", lease);
	out->integer("lease_ms", (slept + lessee_lease_time(lessee, queue)) / 1000);
	out->integer("heartbeat_ms", heartbeat_interval(queue) / 1000);
	deliveries->heartbeat = Min(deliveries->heartbeat, heartbeat_interval(queue));
	/* after the last attempt, a crash would make a dead letter of work that is done */
	if (deliveries->pace == 0 || is_urgent || attempt >= max_attempts || limits_of(queue).count_permits() ||
		queue_is_awaited(name_from_cstring(queue->name)))
		deliveries->has_urgent = true;
	/* a partition's next message may arrive meanwhile, and must wait no longer than a job would */
	else if (queue->kind == QueueKind::work)
		out->integer("report_ms", Max(outcome_patience, deliveries->pace) / 1000);
	else
		out->integer("report_ms", deliveries->pace / 1000);
	if (lessee->server_run != nullptr)
		out->string("server_run", lessee->server_run);
	out->integer("attempt", attempt);
	out->flag("is_last", attempt >= max_attempts);
	out->flag("after_crash", crashes > 0);
	deliveries->has_suspect |= crashes > 0;
	if (delivery_runs_alone(crashes, attempt >= max_attempts))
		out->integer("alone_ms", alone_time / 1000);
	if (queue->options.time_limit != option_off)
		out->integer("time_limit_ms", queue->options.time_limit / 1000);
}

void
worker_delivery_json(WorkerDeliveries *deliveries, const char *key, std::string_view json)
{
	if (!deliveries->normalizes || json.size() > max_normalized_size)
		return write_json(deliveries, key, json);

	MemoryContext parsing =
		AllocSetContextCreate(CurrentMemoryContext, "queen normalized JSON", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(parsing);
	const Datum printed = DirectFunctionCall1(jsonb_out, jsonb_parse(pnstrdup(json.data(), json.size())));

	MemoryContextSwitchTo(caller);
	write_json(deliveries, key, DatumGetCString(printed));
	MemoryContextDelete(parsing);
}

void
worker_delivery_time(WorkerDeliveries *deliveries, const char *key, TimestampTz time)
{
	deliveries->out->integer(key, time + (POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE) * USECS_PER_DAY);
}

} // namespace queen
