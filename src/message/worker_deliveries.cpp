/*
 * worker_deliveries.cpp: what the server tells a worker about each delivery. See worker_deliveries.h.
 *
 * Raises for memory only. No locks. Runs in backends.
 */
#include "message/worker_deliveries.h"

namespace queen
{

namespace
{

/* A heartbeat also learns of a cancellation, so even a long lease gets one this often. */
constexpr int64 max_heartbeat_interval = 5 * USECS_PER_SEC;

/* Most crashes come early, and a job of hours must not keep its worker from all others. */
constexpr int64 alone_time = 30 * USECS_PER_SEC;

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
	if (deliveries->inlines)
		deliveries->out->raw(key, json);
	else
		deliveries->out->string(key, json);
}

void
worker_delivery_time(WorkerDeliveries *deliveries, const char *key, TimestampTz time)
{
	deliveries->out->integer(key, time + (POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE) * USECS_PER_DAY);
}

} // namespace queen
