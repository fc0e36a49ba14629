/*
 * problem.cpp: see problem.h.
 *
 * Raises. Locks: only tables, without waiting. Runs in backends and in the keeper, also on a standby.
 */
#include "monitor/problem.h"

#include "core/error_headlines.h"
#include "server/calls/clipping.h"
#include "server/calls/json.h"

namespace queen
{

const char *
hint_for_retrying(const char *queue)
{
	return psprintf("queen.list_job_causes(%s) groups the errors of the jobs that will be retried, and "
					"pg_stat_queen_job_types has the figures of each type.",
					quote_literal_cstr(queue));
}

const char *
hint_for_postponed(const char *queue)
{
	return psprintf("Postponing uses up no attempt, so they never become dead letters. Find out what they "
					"wait for; queen.list_jobs(%s, 'scheduled') shows them.",
					quote_literal_cstr(queue));
}

const char *
counted(int64 count, const char *noun)
{
	const char *groups = "";
	const char *plural = count == 1 ? "" : "s";

	for (; count >= 1000; count /= 1000)
		groups = psprintf(",%03d%s", (int) (count % 1000), groups);
	return psprintf("%d%s %s%s", (int) count, groups, noun, plural);
}

const char *
duration_in_words(int64 microseconds)
{
	if (microseconds >= 2 * USECS_PER_DAY)
		return counted(microseconds / USECS_PER_DAY, "day");
	if (microseconds >= 2 * USECS_PER_HOUR)
		return counted(microseconds / USECS_PER_HOUR, "hour");
	if (microseconds >= 2 * USECS_PER_MINUTE)
		return counted(microseconds / USECS_PER_MINUTE, "minute");
	return counted(Max(microseconds / USECS_PER_SEC, 1), "second");
}

/* Unlike the names of queues, errors may have control characters, so they are quoted as JSON. */
const char *
error_remark(const char *error)
{
	constexpr Size max_bytes = 255;
	const std::string_view line = core::error_headlines(error != nullptr ? error : "").main;
	const int size = clipped_length(line.data(), (int) line.size(), (int) Min(line.size(), max_bytes));

	return size == 0 ? "" : psprintf(" The last error is %s.", json_string(pnstrdup(line.data(), (Size) size)));
}

bool
try_to_read(std::initializer_list<Table> tables)
{
	for (const Table which : tables)
	{
		if (!ConditionalLockRelationOid(table_oid(which), AccessShareLock))
			return false;

		Relation table = open_table(which, AccessShareLock);
		const List *indexes = RelationGetIndexList(table);

		table_close(table, NoLock);
		for (int i = 0; i < list_length(indexes); i++)
			if (!ConditionalLockRelationOid(list_nth_oid(indexes, i), AccessShareLock))
				return false;
	}
	return true;
}

bool
try_to_read_jobs()
{
	return try_to_read({Table::queues, Table::dead_letters, Table::messages, Table::job_steps});
}

} // namespace queen
