/*
 * dismissals.cpp: see dismissals.h.
 *
 * Raises. Locks: the rows that it changes. Runs in backends and in the keeper; reads also on a standby.
 */
#include "monitor/dismissals.h"

#include "core/bytes.h"
#include "core/key_hash.h"
#include "queue/dismissal_rows.h"
#include "queue/queues.h"
#include "server/calls/json.h"

namespace queen
{

namespace
{

/* Nothing tells whether a problem without a beginning is still the same one. */
constexpr int64 hidden_without_beginning = USECS_PER_DAY;

int64
hash_of_problem(const Problem &problem)
{
	StringInfoData name;

	initStringInfo(&name);
	appendBinaryStringInfo(&name, (const char *) problem.tenant->data, UUID_LEN);
	for (const char *part : {problem.queue, dismissal_code(problem.code), problem.group, problem.subject})
		appendBinaryStringInfo(&name, part != nullptr ? part : "", part != nullptr ? (int) strlen(part) + 1 : 1);
	/* the jobs without a type are not the whole queue */
	if (problem.subject != nullptr && *problem.subject == '\0')
		appendStringInfoChar(&name, '\0');

	const core::Uuid hash = core::key_hash({(const uint8 *) name.data, (Size) name.len});

	pfree(name.data);
	return (int64) core::load_le<uint64>(hash.bytes);
}

/* It grows when the problem becomes more severe, or concerns more. */
int64
weight_of(const Problem &problem)
{
	return problem.extent + (int) Severity::notice - (int) problem.severity;
}

const char *
causes_as_text(const Dismissal &dismissal)
{
	if (dismissal.has_any_cause)
		return "";

	const char *text = psprintf("/%x", dismissal.causes.overflow);

	for (const uint32 cause : dismissal.causes.kept)
		if (cause != 0)
			text = psprintf("%s.%x", text, cause);
	return text;
}

/* Returns the rest of the text. */
const char *
read_causes(const char *text, Dismissal *dismissal)
{
	uint32 cause;
	int length;

	dismissal->has_any_cause = sscanf(text, "/%8x%n", &dismissal->causes.overflow, &length) != 1;
	if (!dismissal->has_any_cause)
		for (text += length; sscanf(text, ".%8x%n", &cause, &length) == 1; text += length)
			dismissal->causes.add(cause);
	return text;
}

/* The causes follow the code. */
Dismissal
read_dismissal(const DismissalRow &row)
{
	const char *code = row.code;
	Dismissal found = {row.key, row.at, row.weight};

	(void) read_causes(code + strcspn(code, "/"), &found);
	/* 1.4 stored no causes, and did not count these */
	if (const std::string_view name = code;
		name.ends_with("_dead_letters") || name == "needs_dead_job" || name == "failing_timers")
		found.weight = PG_INT64_MAX;
	return found;
}

/* The nodes of a cluster may have the same problem, each with its own causes. */
uint64
this_node()
{
	return hash_bytes_uint32_extended(own_install_id(), GetSystemIdentifier() + MyDatabaseId);
}

} // namespace

const char *
dismissal_code(const char *code)
{
	return strcmp(code, "new_dead_letters") == 0 ? "unseen_dead_letters" : code;
}

bool
Dismissal::covers(const Problem &present) const
{
	const TimestampTz began = Max(present.since, present.renewed_at);

	return problem == hash_of_problem(present) &&
		   seen_at >= (began != 0 ? began : GetCurrentTimestamp() - hidden_without_beginning) &&
		   weight_of(present) <= weight && (has_any_cause || causes.includes(present.causes));
}

Dismissal
dismissal_of(const Problem &problem)
{
	return {hash_of_problem(problem), problem.seen_at != 0 ? problem.seen_at : GetCurrentTimestamp(),
			weight_of(problem), problem.causes};
}

const char *
dismissal_as_text(const Dismissal &dismissal)
{
	return psprintf("%llx-%llx-%llx-%llx%s", (unsigned long long) dismissal.problem, (unsigned long long) this_node(),
					(unsigned long long) dismissal.seen_at, (unsigned long long) dismissal.weight,
					causes_as_text(dismissal));
}

LocalArray<Dismissal>
dismissals_from_text(const char *text)
{
	LocalArray<Dismissal> found = {};

	do
	{
		unsigned long long problem, node, seen_at, weight;
		int length = 0;

		if (sscanf(text, "%16llx-%16llx-%16llx-%16llx%n", &problem, &node, &seen_at, &weight, &length) != 4)
			raise_invalid(errmsg("invalid value for option as_seen: %s",
								 json_string(pnstrdup(text, (Size) pg_mbcliplen(text, (int) strlen(text), 100)))),
						  errhint("Pass values of the column as_seen of queen.stat_problems(), separated by spaces."));

		Dismissal seen = {(int64) problem, (TimestampTz) seen_at, (int64) weight};

		text = read_causes(text + length, &seen);
		text += strspn(text, " ");
		if (node == this_node())
			found.append(seen);
	} while (*text != '\0');
	return found;
}

const Dismissal *
Dismissals::find(const Problem &problem) const
{
	return entries.table != nullptr && problem.queue != nullptr ? entries.find(hash_of_problem(problem)) : nullptr;
}

bool
Dismissals::hide(const Problem &problem) const
{
	const Dismissal *dismissal = find(problem);

	return dismissal != nullptr && dismissal->covers(problem);
}

Dismissals
dismissals_read()
{
	Dismissals found = {};

	if (!try_to_read({Table::dismissals}))
		return found;
	for (const DismissalRow &stored : dismissal_rows_read({}))
	{
		if (found.entries.table == nullptr)
			found.entries.create("queen dismissals");

		const Dismissal row = read_dismissal(stored);

		if (Dismissal *entry = found.entries.enter(row.problem); row.seen_at > entry->seen_at)
			*entry = row;
	}
	return found;
}

void
dismissal_store(int64 queue_id, const Problem &problem)
{
	Dismissal dismissal = dismissal_of(problem);
	const DismissalRow old = dismissal_row_lock(queue_id, dismissal.problem);

	if (old.code != nullptr)
	{
		Dismissal both = read_dismissal(old);

		both.causes.add(dismissal.causes);
		/* a job shows only its last error, and two may take turns */
		if (problem.since != 0 && both.seen_at >= problem.since && both.causes.overflow == 0)
			dismissal.causes = both.causes;
	}
	(void) dismissal_row_store({queue_id, dismissal.problem, dismissal.seen_at, dismissal.weight,
								psprintf("%s%s", problem.code, causes_as_text(dismissal)),
								GetUserNameFromId(GetUserId(), false), old.tid});
}

void
dismissal_delete(int64 queue_id, const Problem &problem)
{
	if (const DismissalRow row = dismissal_row_lock(queue_id, hash_of_problem(problem)); row.code != nullptr)
		dismissal_row_delete(queue_id, row.key);
}

void
dismissals_forget_dropped()
{
	for (const DismissalRow &row : dismissal_rows_read({}))
		if (QueueRow queue; !queue_find_by_id(row.queue_id, &queue))
			dismissal_row_delete(row.queue_id, row.key);
}

} // namespace queen
