/*
 * import_flows.cpp: importing steps and links, and refusing waits that nothing could end. See import.h.
 *
 * Raises. Locks: the rows that it writes or deletes. Runs in backends.
 */
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "transfer/import.h"
#include "workqueue/steps/link_rows.h"
#include "workqueue/steps/news.h"
#include "workqueue/steps/step_names.h"

namespace queen
{

struct FlowImport
{
	/* A job of a flow, in any state. */
	struct Member
	{
		core::Uuid id; /* as exported */
		int16 flow;
		bool has_ended;
		bool is_waiting;
		int dependents;			  /* this and needs are of the links that are yet to be counted */
		List *needs;			  /* of Member */
		const char *missing_step; /* only that can end its wait, and its line has not come yet */
	};

	/* The step whose links come next, with what is left of its counts. */
	struct OpenStep
	{
		core::Uuid id;
		char name[max_name_bytes + 1];
		int64 total;
		int64 ended;
		int64 completed;
	};

	bool had_rows; /* the queue had steps or links before */
	LocalHash<Member, core::Uuid> members;
	OpenStep step;
};

namespace
{

using FlowMember = FlowImport::Member;

/* In the order of StepKind. */
constexpr const char *step_kinds[] = {"saved", "signal", "sleep", "children", "failure", "marker", "needs", "end"};
constexpr const char *failure_outcomes[] = {"failed", "cancelled"};
constexpr const char *saved_outcomes[] = {"saved"};
constexpr const char *signal_outcomes[] = {"signalled", "timed_out", "cancelled", JobStep::unread};
constexpr const char *linked_outcomes[] = {"ended", "timed_out", "cancelled"};
constexpr const char *need_ends[] = {"unfinished", "dead",	  "completed", "cancelled", "replaced", "expired",
									 "discarded",  "deleted", "erased",	   "purged",	"dropped"};
constexpr std::span<const char *const> outcomes_by_kind[] = {
	saved_outcomes,	  signal_outcomes, signal_outcomes, linked_outcomes,
	failure_outcomes, saved_outcomes,  linked_outcomes, std::span(need_ends).subspan(2)};

constexpr const char *hint_for_edits = "Keep or remove all lines of a flow, and leave them in their order.";

[[noreturn]] void
refuse_job(const core::Uuid &id, const char *fault)
{
	raise_bad_line(psprintf("job %s %s", uuid_text(id), fault), hint_for_edits);
}

/* The pulse may change one meanwhile. But one that a user's trigger keeps must not make this loop for ever. */
void
delete_all(void (*open)(IndexScan *, LOCKMODE, Snapshot), IndexKeys keys)
{
	constexpr int max_passes = 10;
	bool is_done = false;

	for (int pass = 0; !is_done && pass < max_passes; pass++)
	{
		IndexScan scan;

		is_done = true;
		open(&scan, RowExclusiveLock, nullptr);
		for (index_scan_start(&scan, keys); index_scan_next(&scan);)
			is_done &= delete_row_unless_changed(scan.table, &scan.slot->tts_tid, scan.snapshot);
		index_scan_close(&scan);
		CommandCounterIncrement();
	}
}

JobStep
step_of_line(const Import *in, const Line *line)
{
	const auto kind = (StepKind) line_word(line, step_col_kind, step_kinds);
	const auto count = [&](int column) { return DatumGetInt32(line->values[column]); };
	JobStep step = {.job = {in->queue.queue_id, uuid_from_datum(line->values[step_col_job_id])},
					.name = line->has(step_col_step) ? line->cstring(step_col_step) : end_step,
					.kind = kind,
					.created_at = line->int8(step_col_created_at),
					.deadline = line->int8(step_col_deadline, DT_NOEND),
					.written_at = line->int8(step_col_written_at, DT_NOEND),
					.total = count(step_col_total),
					.ended = count(step_col_ended),
					.completed = count(step_col_completed),
					.outcome = line->cstring(step_col_outcome),
					.result = line->values[step_col_result]};
	const bool is_written = step.outcome != nullptr;
	const bool can_be_written =
		kind == StepKind::signal || (kind == StepKind::sleep && step.deadline != DT_NOEND) || step.ended < step.total;

	step.set_remark(line->cstring(step_col_failure));
	if (is_written)
		(void) line_word(line, step_col_outcome, outcomes_by_kind[(int) kind]);
	if (line->has(step_col_step) == (kind == StepKind::end) ||
		(strcmp(step.name, needs_step) == 0) != (kind == StepKind::needs) ||
		step_name_parse(step.name).is_failure != (kind == StepKind::failure) ||
		step_name_parse(step.name).is_marker != (kind == StepKind::marker) ||
		(step_name_parse(step.name).round > 1 && (kind == StepKind::saved || step.has_links())) ||
		(!step.has_links() && (step.total | step.ended | step.completed) != 0) ||
		(step.next != nullptr && kind != StepKind::failure && (kind != StepKind::saved || *step.next != '\0')))
		raise_bad_line(psprintf("step, failure or the counts do not fit kind \"%s\"", step_kind_name(kind)));
	if (line->has(step_col_written_at) != is_written || (!is_written && (!can_be_written || step.result != 0)))
		raise_bad_line("this step needs both outcome and written_at");
	step_check_result(step.result);
	return step;
}

void
check_links_complete(const FlowImport::OpenStep &step)
{
	if (step.total != 0 || step.ended != 0 || step.completed != 0)
		refuse_job(step.id, psprintf("has other links than its step \"%s\" counts", step.name));
}

void
note_end(Import *in, const core::Uuid &exported, const core::Uuid &id)
{
	FlowImport *flows = in->state->flows;
	FlowMember *job = flows->members.enter(exported);

	if (job->has_ended || import_is_unfinished(in, id))
		refuse_job(exported, "has an end, but is unfinished or has ended before");
	job->has_ended = true;
	if (flows->had_rows)
		delete_all(steps_open, {in->queue.queue_id, &id, name_from_cstring(end_step)});
}

void
note_step(Import *in, const JobStep &step, const core::Uuid &id)
{
	FlowImport *flows = in->state->flows;
	FlowMember *job = flows->members.find(step.job.id);

	check_links_complete(flows->step);
	flows->step = {step.job.id, "", step.total, step.ended, step.completed};
	strlcpy(flows->step.name, step.name, sizeof(flows->step.name));
	if (step.has_links() && (job == nullptr || (job->flow & flow_has_steps) == 0) && import_is_unfinished(in, id))
		refuse_job(step.job.id, "has links, but no line with has_steps");
	if (job == nullptr || job->missing_step == nullptr || strcmp(job->missing_step, step.name) != 0)
		return;
	if (!step.has_links() && step.outcome == nullptr && step.deadline != DT_NOEND)
		refuse_job(job->id, psprintf("would wait beyond the deadline of its step \"%s\"", step.name));
	job->missing_step = nullptr;
}

/* Take away the jobs that nobody needs, until none is left. */
void
check_no_cycle(const FlowImport *flows)
{
	LocalArray<FlowMember *> unneeded = {};

	flows->members.each([&](FlowMember *job) {
		if (job->dependents == 0)
			unneeded.append(job);
	});
	while (unneeded.count > 0)
	{
		const List *needs = unneeded.items[--unneeded.count]->needs;

		for (int i = 0; i < list_length(needs); i++)
			if (auto *need = (FlowMember *) list_nth(needs, i); --need->dependents == 0)
				unneeded.append(need);
	}
	flows->members.each([](const FlowMember *job) {
		if (job->dependents > 0)
			refuse_job(job->id, "is in a flow that has a cycle");
	});
}

} // namespace

void
import_flows_begin(Import *in)
{
	auto *flows = (FlowImport *) MemoryContextAllocZero(in->state->context, sizeof(FlowImport));

	in->state->flows = flows;
	flows->members.create("queen imported flows", in->state->context);
	if (in->queue.kind != QueueKind::work)
		return;
	for (const auto open : {steps_open, links_open_by_job})
	{
		IndexScan scan;

		open(&scan, RowExclusiveLock, nullptr);
		flows->had_rows |= index_scan_first(&scan, {in->queue.queue_id});
		index_scan_close(&scan);
	}
}

void
import_forget_steps(const Import *in, const core::Uuid &id)
{
	if (in->state->counts.of[(int) LineType::step] > 0)
		raise_bad_line("steps must come after all jobs, timers and dead letters", hint_for_edits);
	if (in->state->flows->had_rows)
		for (const auto open : {steps_open, links_open_by_job})
			delete_all(open, {in->queue.queue_id, &id});
}

int16
import_flow_of(const Import *in, const Line *line, int id_column)
{
	const bool is_job = line->type == LineType::job;
	const char *awaited = is_job ? line->cstring(message_col_awaited_step) : nullptr;
	const bool needs_unmet = line->is_true(job_line_needs_unmet);
	/* twice, since the clocks of the two servers may differ */
	const bool is_endless =
		awaited != nullptr && line->int8(message_col_visible_at) > in->state->began + 2 * max_step_timeout;
	const auto flow =
		(int16) (line->is_true(job_line_has_steps) * flow_has_steps |
				 line->is_true(job_line_is_needed) * flow_is_needed | needs_unmet * flow_needs_unmet |
				 line->is_true(job_line_compensates) * flow_compensates |
				 line->is_true(job_line_cancelled) * flow_cancelled |
				 line->is_true(job_line_is_compensating) * flow_is_compensating |
				 (awaited != nullptr && !needs_unmet && line->is_true(job_line_wakes_on_any)) * flow_wakes_on_any);

	if (((awaited != nullptr || needs_unmet) && (flow & flow_has_steps) == 0) ||
		(is_job && needs_unmet && (!is_endless || strcmp(awaited, needs_step) != 0)) ||
		(flow != 0 && in->queue.kind != QueueKind::work))
		raise_bad_line("has_steps, is_needed or needs_unmet do not fit the rest of the line");
	if (flow == 0)
		return 0;

	FlowMember *job = in->state->flows->members.enter(uuid_from_datum(line->values[id_column]));

	job->flow = flow;
	job->is_waiting = awaited != nullptr;
	if (needs_unmet || is_endless)
		job->missing_step = needs_unmet ? needs_step : MemoryContextStrdup(in->state->context, awaited);
	return flow;
}

void
import_step(Import *in, const Line *line)
{
	JobStep step = step_of_line(in, line);
	const core::Uuid exported = step.job.id;
	const core::Uuid id = import_id(in, exported);

	if (step.kind == StepKind::end)
		note_end(in, exported, id);
	else
		note_step(in, step, id);
	step.job.id = id;
	if (!step_insert(step))
		refuse_job(exported, psprintf("already has a step \"%s\"", step.name));
}

void
import_link(const Import *in, Line *line)
{
	FlowImport *flows = in->state->flows;
	const core::Uuid id = uuid_from_datum(line->values[link_col_job_id]);
	const core::Uuid need_id = uuid_from_datum(line->values[link_col_need_id]);
	const bool is_strict = line->is_true(link_col_is_strict);
	FlowMember *need = flows->members.find(need_id);

	if (id != flows->step.id || strcmp(line->cstring(link_col_step), flows->step.name) != 0)
		raise_bad_line("a link must follow its step", hint_for_edits);
	if (line->has(link_col_dead_since) && (!is_strict || line->has(link_col_need_end)))
		raise_bad_line("dead_since does not fit strict or outcome");
	flows->step.total--;
	if (line->has(link_col_need_end))
	{
		const JobLink link = {.is_strict = is_strict,
							  .need_end = need_ends[line_word(line, link_col_need_end, need_ends)]};

		flows->step.ended -= !link.is_late();
		flows->step.completed -= strcmp(link.need_end, "completed") == 0;
	}
	else if (need == nullptr || (!need->has_ended && (need->flow & flow_is_needed) == 0))
		refuse_job(need_id, "is needed, but the export has neither its end nor its line with is_needed");
	else
	{
		MemoryContext caller = MemoryContextSwitchTo(in->state->context);
		FlowMember *job = flows->members.enter(id);

		job->needs = lappend(job->needs, need);
		need->dependents++;
		MemoryContextSwitchTo(caller);
	}
	line->set(link_col_queue_id, Int64GetDatum(in->queue.queue_id));
	line->set(link_col_need_queue_id, Int64GetDatum(in->queue.queue_id));
	line->set(link_col_job_id, uuid_to_datum(import_id(in, id)));
	line->set(link_col_need_id, uuid_to_datum(import_id(in, need_id)));
	line->set(link_col_is_strict, BoolGetDatum(is_strict));
	if (!import_row(Table::job_links, link_cols, line))
		refuse_job(id, "already has this link");
}

void
import_flows_end(const Import *in)
{
	MemoryContext per_job = AllocSetContextCreate(CurrentMemoryContext, "queen job", ALLOCSET_DEFAULT_SIZES);
	const FlowImport *flows = in->state->flows;

	check_links_complete(flows->step);
	flows->members.each([&](const FlowMember *member) {
		const JobRef job = {in->queue.queue_id, import_id(in, member->id)};

		CHECK_FOR_INTERRUPTS();
		if (member->missing_step != nullptr)
			refuse_job(member->id, psprintf("waits for step \"%s\", which the export lacks", member->missing_step));
		with_row_context(per_job, [&] {
			if (member->dependents > 0)
				job_news_append({NewsTopic::need_changed, job});
			if (member->is_waiting)
				job_news_append({NewsTopic::step_changed, job});
		});
	});
	check_no_cycle(flows);
}

} // namespace queen
