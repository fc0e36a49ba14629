/*
 * timer_file.cpp: the time of each database's next timer, in a file. See timer_file.h.
 *
 * Raises for memory only. No locks. Runs in the launcher.
 */
#include "bgworker/timer_file.h"

#include <algorithm>

#include "bgworker/registry.h"
#include "server/memory/containers.h"
#include "server/processes/worker_budget.h"

namespace queen
{

namespace
{

constexpr const char *file_name = PGSTAT_STAT_PERMANENT_DIRECTORY "/queen_timers.stat";
constexpr const char *temporary_name = PGSTAT_STAT_PERMANENT_DIRECTORY "/queen_timers.tmp";

struct NextTimer
{
	int64 database;
	TimestampTz at;
};

} // namespace

void
timer_file_load()
{
	FILE *file = AllocateFile(file_name, PG_BINARY_R);

	if (file == nullptr)
		return;
	for (NextTimer timer; fread(&timer, sizeof(timer), 1, file) == 1;)
		if (Agenda *agenda = agenda_of((Oid) timer.database))
			agenda->timer_next = timer.at;
	(void) FreeFile(file);
}

void
timer_file_save()
{
	static constinit uint64 saved = 0;
	static constinit bool has_failed = false;
	LocalArray<NextTimer> timers = {};

	/* so few databases all get a process at once */
	if (std::ssize(agendas()) < worker_budget())
		return;
	timers.reserve((int) agendas().size());
	for (const Agenda &agenda : agendas())
		if (const TimestampTz at = std::min<TimestampTz>(agenda.timer_told, agenda.timer_next);
			at != DT_NOEND && OidIsValid(agenda.database))
			timers.append({agenda.database, at});

	const Size size = sizeof(NextTimer) * (Size) timers.count;
	const uint64 hash = hash_bytes_extended((const unsigned char *) timers.items, (int) size, 0);

	if (hash == saved)
		return;

	FILE *file = AllocateFile(temporary_name, PG_BINARY_W);
	const bool is_written = file != nullptr && fwrite(timers.items, 1, size, file) == size;

	if (file != nullptr && FreeFile(file) == 0 && is_written && rename(temporary_name, file_name) == 0)
		saved = hash;
	else if (!has_failed)
		ereport(LOG, (errcode_for_file_access(), errmsg("could not write file \"%s\": %m", file_name)));
	has_failed = saved != hash;
}

} // namespace queen
