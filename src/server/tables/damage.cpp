/*
 * damage.cpp: pages that cannot be read. See damage.h.
 *
 * No locks. Runs in workers and backends.
 */
#include "server/tables/damage.h"

#include "server/clock.h"
#include "server/processes/agenda.h"
#include "server/settings.h"

namespace queen
{

bool
is_damage(int sqlstate)
{
	return sqlstate == ERRCODE_DATA_CORRUPTED || sqlstate == ERRCODE_INDEX_CORRUPTED || sqlstate == ERRCODE_IO_ERROR;
}

bool
damage_is_repairable(const ErrorData *error)
{
	return error->sqlerrcode == ERRCODE_INDEX_CORRUPTED ||
		   (error->sqlerrcode == ERRCODE_DATA_CORRUPTED && error->filename != nullptr &&
			strcmp(error->filename, "bufmgr.c") == 0);
}

bool
damage_note(int sqlstate)
{
	Agenda *agenda = agenda_here();

	if (agenda == nullptr || !is_damage(sqlstate))
		return false;
	agenda->damage_met_at = monotonic_now();
	/* only a worker can tell whether it is still there */
	agenda_foresee(Chore::statistics);
	return true;
}

bool
damage_is_recent()
{
	const Agenda *agenda = agenda_here();
	const core::Micros met_at = agenda != nullptr ? agenda->damage_met_at.load() : 0;

	return met_at != 0 && monotonic_now() - met_at < core::max_back_off + setting_maintain_interval * USECS_PER_SEC;
}

void
damage_pass_over(ErrorData *error)
{
	const bool is_known = damage_is_recent();

	if (MyBgworkerEntry == nullptr || !damage_note(error->sqlerrcode))
		ReThrowError(error);
	if (!is_known)
		ereport(WARNING, (errcode(error->sqlerrcode), errmsg_internal("%s", error->message),
						  errhint("queen.verify() names the table.")));
	FreeErrorData(error);
}

} // namespace queen
