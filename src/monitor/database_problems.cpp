/*
 * database_problems.cpp: problems that come from the database around the queues. See database_problems.h.
 *
 * Raises. Locks: those of admin/publications.cpp. Runs in backends, also on a standby.
 */
#include "monitor/database_problems.h"

#include "admin/publications.h"
#include "server/settings.h"
#include "server/tables/damage.h"
#include "timers/outage.h"

namespace queen
{

namespace
{

/* Tasks that cannot connect fail in their own code, where nothing points to the server. */
void
find_connection_shortage(LocalArray<Problem> *problems)
{
	int usable = MaxConnections;

	for (const char *name : {"superuser_reserved_connections", "reserved_connections"})
		if (const char *reserved = GetConfigOption(name, true, false))
			usable -= pg_strtoint32(reserved);

	const int used = CountDBConnections(InvalidOid);

	if (10 * (usable - used) < usable)
		problems->append({Severity::warning, "connections_low", "The server is nearly out of connections",
						  psprintf("%d of the %d that ordinary roles may have are in use.", Min(used, usable), usable),
						  "pg_stat_activity shows who has them. Raise max_connections, or use a pooler."});
}

} // namespace

void
database_problems_find(LocalArray<Problem> *problems, bool sees_errors)
{
	TimerOutage outage;

	find_connection_shortage(problems);
	if (damage_is_recent())
		problems->append({Severity::critical, "damaged_table", "A table of queen is damaged",
						  "A background worker could not read some of it. Calls that need those rows fail, and "
						  "statistics may be incomplete.",
						  "As a superuser, run SELECT * FROM queen.verify(), which names the table and its repair."});
	if (setting_timers && timer_outage_find(&outage))
		problems->append({Severity::critical, "timers_stopped", "Timers keep failing",
						  psprintf("Delayed messages and cron rules wait. The last %lld attempts failed%s.",
								   (long long) outage.failures, sees_errors ? psprintf(": %s", outage.error) : ""),
						  "The server's log has the errors. The timers fire once the cause has been corrected.",
						  outage.since});
	for (const PublicationHazard &hazard : publication_hazards(nullptr))
	{
		/* subscribers that have the tables take no harm, and stay connected */
		const Severity of_implied = hazard.has_idle_slot ? Severity::warning : Severity::notice;

		problems->append({hazard.loses_changes ? Severity::critical : of_implied,
						  hazard.loses_changes ? "filtered_publication" : "published_tables",
						  psprintf("Publication \"%s\" %s", hazard.publication, hazard.predicate), hazard.detail,
						  hazard.hint});
	}
}

} // namespace queen
