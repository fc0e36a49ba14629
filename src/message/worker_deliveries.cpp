/*
 * worker_deliveries.cpp: what the server tells a worker about each delivery. See worker_deliveries.h.
 *
 * Raises for memory, and for JSON that cannot be normalized. No locks. Runs in backends.
 */
#include "message/worker_deliveries.h"

#include "server/calls/json.h"

namespace queen
{

namespace
{

/* A heartbeat also learns of a cancellation, so even a long lease gets one this often. */
constexpr int64 max_heartbeat_interval = 5 * USECS_PER_SEC;

/* Most crashes come early, and a job of hours must not keep its worker from all others. */
constexpr int64 alone_time = 30 * USECS_PER_SEC;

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
					  int32 max_attempts, int32 crashes)
{
	JsonWriter *out = deliveries->out;

	deliveries->count++;
	out->open(nullptr, '{');
	out->string("queue", queue->name);
	out->uuid("lease", lease);
	out->integer("lease_ms", lessee_lease_time(deliveries->lessee, queue) / 1000);
	/* the next heartbeat must be in time to restore a lease that was cut by mistake */
	out->integer("heartbeat_ms", Min(short_lease_time(queue) / 3, max_heartbeat_interval) / 1000);
	if (deliveries->lessee->server_run != nullptr)
		out->string("server_run", deliveries->lessee->server_run);
	out->integer("attempt", attempt);
	out->flag("is_last", attempt >= max_attempts);
	out->flag("after_crash", crashes > 0);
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
