/*
 * unread_signals.cpp: see unread_signals.h. A queue's count is a row of queen.dismissals, as in upkeep/losses.h.
 *
 * Raises. Locks: the signals, then the count's row. Runs in the pulse and in backends.
 */
#include "workqueue/flows/unread_signals.h"

#include "queue/dismissal_rows.h"
#include "server/calls/uuids.h"
#include "workqueue/steps/step_names.h"
#include "workqueue/steps/step_rows.h"

namespace queen
{

namespace
{

constexpr int64 count_key = 1; /* the other keys are hashes */
constexpr int max_names = 5;
constexpr int max_lines = 5;

/* Mark the job's unread signals as reported, and return their number. */
int64
take_signals(const JobRef &job, StringInfo names)
{
	const char *last = "";
	int64 count = 0;
	int named = 0;

	for (JobStep step : steps_of_job(job))
	{
		if (!step.has_outcome(JobStep::unread) || step_lock(job, step.name, true, &step) != StepLock::locked ||
			!step.has_outcome(JobStep::unread))
			continue;
		step.outcome = step.shown_outcome();
		step_update(step);
		count++;

		/* the rounds of a name are adjacent */
		const char *name = step_name_parse(step.name).base;

		if (strcmp(name, last) != 0 && ++named <= max_names)
			appendStringInfo(names, "%s\"%s\"", named > 1 ? ", " : "", name);
		last = name;
	}
	if (named > max_names)
		appendStringInfo(names, " and %d more", named - max_names);
	return count;
}

/* A signal that is often sent twice must not hide a rare one. Names have no control characters. */
const char *
with_line(std::string_view earlier, const char *names, const core::Uuid &id)
{
	const char *start = psprintf("%s of job ", names);
	const char *lines = psprintf("%s%s", start, uuid_text(id));

	for (int count = 1; !earlier.empty() && count < max_lines;)
	{
		const std::string_view line = {earlier.data(), Min(earlier.find('\n'), earlier.size())};

		earlier.remove_prefix(Min(line.size() + 1, earlier.size()));
		if (line.starts_with(start))
			continue;
		lines = psprintf("%s\n%.*s", lines, (int) line.size(), line.data());
		count++;
	}
	return lines;
}

} // namespace

void
unread_signals_report(const QueueRow *queue, const core::Uuid &id, bool was_cancelled)
{
	StringInfoData names;

	initStringInfo(&names);

	int64 count = take_signals({queue->queue_id, id}, &names);

	if (count == 0 || was_cancelled)
		return;
	const DismissalRow old = dismissal_row_lock(queue->queue_id, count_key);
	const char *lines = with_line(old.text != nullptr ? old.text : "", names.data, id);

	if (!dismissal_row_store({old.queue_id, old.key, GetCurrentTimestamp(), old.weight + count,
							  "count of unread signals", lines, old.tid}))
		ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("another transaction is counting unread signals")));
	ereport(LOG, (errmsg("queen: job %s of queue \"%s\" has ended with unread signals: %s", uuid_text(id), queue->name,
						 names.data)));
}

LocalArray<UnreadSignals>
unread_signals_read()
{
	LocalArray<UnreadSignals> all = {};

	for (const DismissalRow &row : dismissal_rows_read({}))
		if (row.key == count_key)
			all.append({row.queue_id, row.weight, row.at, row.text});
	return all;
}

} // namespace queen
