/*
 * outage.cpp: a run of failed attempts to fire timers. See outage.h.
 *
 * Never raises at the end of a transaction. Locks: a spinlock of the cache. Runs in workers; backends only read.
 */
#include "timers/outage.h"

#include "server/calls/clipping.h"
#include "server/calls/json.h"
#include "server/memory/shared_cache.h"
#include "server/tables/relations.h"
#include "server/transactions/xact.h"

namespace queen
{

namespace
{

using Outages = SharedCache<TimerOutage, 32, 16>;

/* A single one may be a cancel or a shutdown. */
constexpr int64 min_failures = 2;

/* The step of this transaction. */
constinit Oid watched = InvalidOid;
constinit char noted_error[sizeof(TimerOutage::error)] = "";

bool
find(Oid install_id, TimerOutage *outage)
{
	return Outages::find({install_id}, [&](const Outages::Entry &entry) { *outage = entry.value; }) &&
		   outage->failures >= min_failures;
}

void
log_recovery()
{
	TimerOutage outage;

	if (OidIsValid(watched) && noted_error[0] == '\0' && find(watched, &outage))
		ereport(LOG, (errmsg("queen: timers of database %s are firing again after %lld failed attempts",
							 json_string(get_database_name(MyDatabaseId)), (long long) outage.failures)));
}

void
outage_ended(bool committed)
{
	if (!OidIsValid(watched))
		return;
	if (committed && noted_error[0] == '\0')
		(void) Outages::find({watched}, [](Outages::Entry &entry) { entry = {}; });
	else
	{
		const TimestampTz now = GetCurrentTimestamp();

		if (noted_error[0] == '\0')
			strlcpy(noted_error, "could not commit", sizeof(noted_error));
		Outages::insert({watched}, [&](Outages::Entry &entry, uint64) {
			if (entry.value.failures++ == 0)
				entry.value.since = now;
			memcpy(entry.value.error, noted_error, sizeof(noted_error));
		});
	}
	watched = InvalidOid;
}

constexpr TransactionParticipant participant = {log_recovery, nullptr, outage_ended};

} // namespace

void
timer_outage_init()
{
	Outages::init("queen timer outages");
}

void
timer_outage_watch()
{
	TimerOutage outage;

	transaction_join(TransactionStage::timer_outage, &participant);
	watched = own_install_id();
	noted_error[0] = '\0';
	if (!find(watched, &outage) || outage.is_logged)
		return;
	(void) Outages::find({watched}, [](Outages::Entry &entry) { entry.value.is_logged = true; });
	ereport(WARNING, (errmsg("queen: timers of database %s have been failing since %s",
							 json_string(get_database_name(MyDatabaseId)), timestamptz_to_str(outage.since)),
					  errdetail("The last error was: %s.", outage.error),
					  errhint("They are kept, and fire once the cause has been corrected.")));
}

void
timer_outage_note(const ErrorData *error)
{
	const char *message = error->message != nullptr ? error->message : "unknown error";

	/* the launcher cancels a step that holds up other databases, which the server calls a user's request */
	if (error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		message = "the attempt was cancelled, probably while it waited for a lock";

	strlcpy(noted_error, message, (Size) clipped_length(message, (int) strlen(message), sizeof(noted_error) - 1) + 1);
}

bool
timer_outage_find(TimerOutage *outage)
{
	return find(own_install_id(), outage);
}

} // namespace queen
