/*
 * problem.cpp: see problem.h.
 *
 * Raises. Locks: only tables, for which it hardly waits. Runs in backends and in the keeper, also on a standby.
 */
#include "monitor/problem.h"

#include "core/error_headlines.h"
#include "message/causes.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

/* The locks of a short migration, or of the clean-up, are over within so many naps. */
constexpr int max_naps = 50;
constexpr long nap_time = 10000;

constinit int naps_left = 0;
constinit const char *gap = nullptr;

} // namespace

uint32
hash_of_error(const char *error)
{
	const core::ErrorCause cause = core::error_cause(error != nullptr ? error : "");

	return hash_of_cause(cause.data, cause.size);
}

uint32
hash_of_error(TupleTableSlot *slot, int column, Name type)
{
	bool isnull;
	const Datum error = slot_getattr(slot, column + 1, &isnull);
	const core::ErrorCause cause = isnull ? core::error_cause("") : cause_of_error(error);

	return hash_of_cause(cause.data, cause.size, type);
}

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

/* Errors have quotes of their own, so this one gets none, and ends the text. */
const char *
error_remark(const char *error)
{
	constexpr Size max_bytes = 255;
	const std::string_view line = core::error_headlines(error != nullptr ? error : "").main;
	const int size = clipped_length(line.data(), (int) line.size(), (int) Min(line.size(), max_bytes));
	StringInfo remark = makeStringInfo();

	if (size > 0)
		appendStringInfoString(remark, " The last error is: ");
	for (const char byte : line.substr(0, (Size) size))
		if ((unsigned char) byte < ' ' || byte == '\x7f')
			appendStringInfo(remark, "\\u%04x", byte);
		else
			appendStringInfoChar(remark, byte);
	return remark->data;
}

void
search_begin()
{
	naps_left = max_naps;
	gap = nullptr;
}

bool
try_to_lock(Oid relation)
{
	for (; !ConditionalLockRelationOid(relation, AccessShareLock); naps_left--)
	{
		if (naps_left == 0)
		{
			search_note_gap("A table of queen, or a captured one, is locked. pg_locks shows who has the lock.");
			return false;
		}
		pg_usleep(nap_time);
	}
	return true;
}

bool
try_to_read(std::initializer_list<Table> tables)
{
	for (const Table which : tables)
	{
		if (!try_to_lock(table_oid(which)))
			return false;

		Relation table = open_table(which, AccessShareLock);
		const List *indexes = RelationGetIndexList(table);

		table_close(table, NoLock);
		for (int i = 0; i < list_length(indexes); i++)
			if (!try_to_lock(list_nth_oid(indexes, i)))
				return false;
	}
	return true;
}

bool
try_to_read_jobs()
{
	return try_to_read({Table::queues, Table::dead_letters, Table::messages, Table::job_steps, Table::job_links});
}

void
search_note_gap(const char *reason)
{
	gap = reason;
}

const char *
search_end()
{
	naps_left = 0;
	return gap;
}

} // namespace queen
