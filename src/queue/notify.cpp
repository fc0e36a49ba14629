/*
 * notify.cpp: the queue option notify. See notify.h.
 *
 * Raises. Locks: those of a commit with notifications; reads queen.queues if the list of flagged queues has overflowed.
 * notify_tick runs in the pulse, the rest in backends.
 */
#include "queue/notify.h"

#include "queue/queues.h"
#include "server/calls/uuids.h"
#include "server/clock.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/sequences.h"
#include "wakeup/notify_queue.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

constinit hot::Micros last_sent = 0;

/* Chosen by CREATE EXTENSION. After an upgrade from 1.0 it is 0 until the DBA sets one (docs/reference/security.md). */
int64
channel_secret()
{
	static constinit int64 secret = 0;
	static constinit uint64 known_at = 0;
	const uint64 now = names_generation();

	if (known_at != now)
	{
		const Oid sequence = get_relname_relid("channel_secret", get_namespace_oid("queen", false));

		secret = OidIsValid(sequence) ? sequence_last(sequence) : 0;
		known_at = now;
	}
	return secret;
}

char *
channel_name(uint64 channel)
{
	return psprintf("queen_%016llx", (unsigned long long) channel);
}

/* The list of flagged queues has overflowed, so notify all that have the option. */
void
notify_all()
{
	lock_extension();
	queues_each(nullptr, [](const QueueRow *queue) {
		if (queue->options.notify)
			Async_Notify(channel_name(queue_channel(&queue->tenant, queue->name, (int) strlen(queue->name))), nullptr);
	});
}

} // namespace

uint64
queue_channel(const pg_uuid_t *tenant, const char *queue, int size)
{
	const int64 secret = channel_secret();
	uint64 hash;

	if (secret == 0)
		hash = hash_bytes_extended((const unsigned char *) queue, size, hash_bytes_extended(tenant->data, UUID_LEN, 0));
	else
	{
		/* a one-way hash, or a tenant could work out the secret from the name of its own channel */
		const char *input = psprintf("%lld %s %.*s", (long long) secret, uuid_text(tenant), size, queue);

		memcpy(&hash, VARDATA(DatumGetByteaP(DirectFunctionCall1(sha256_bytea, CStringGetTextDatum(input)))),
			   sizeof(hash));
	}
	return hash != 0 ? hash : 1;
}

void
notify_flagged()
{
	uint64 channels[notify_room];
	bool overrun;
	const uint32 count = notify_take(channels, &overrun);

	for (uint32 i = 0; i < count; i++)
		Async_Notify(channel_name(channels[i]), nullptr);
	if (overrun)
		notify_all();
}

hot::Micros
notify_tick()
{
	const hot::Micros now = monotonic_now();
	const hot::Micros due = last_sent + (hot::Micros) setting_wake_interval * 1000;

	if (!notify_pending())
		return hot::never;
	if (now < due)
		return due;
	StartTransactionCommand();
	notify_flagged();
	CommitTransactionCommand();
	last_sent = monotonic_now();
	return hot::never;
}

/* queen.notify_channel(queue) returns text */
SQL_FUNCTION(queen_notify_channel)
{
	const Name queue = queue_argument(fcinfo, Right::consumer);

	return CStringGetTextDatum(channel_name(queue_channel(setting_tenant(), queue.data, queue.size)));
}

} // namespace queen
