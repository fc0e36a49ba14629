/*
 * database_problems.cpp: problems that come from the database around the queues. See database_problems.h.
 *
 * Raises. Locks: those of admin/publications.cpp. Runs in backends, also on a standby.
 */
#include "monitor/database_problems.h"

#include "admin/publications.h"
#include "server/settings.h"
#include "timers/outage.h"

namespace queen
{

void
database_problems_find(LocalArray<Problem> *problems, bool sees_errors)
{
	TimerOutage outage;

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
