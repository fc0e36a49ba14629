/*
 * enqueue_flow.cpp: queen.enqueue_flow and enqueue_children.
 *
 * Raises. Locks: a parent's row and step; then those of an enqueue, in the order of the queues' names and of the dedup
 * keys. Runs in backends, at any isolation level.
 */

#include "message/arguments.h"
#include "queue/node.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/guards.h"
#include "server/tables/disk_reserve.h"
#include "server/transactions/subtransaction.h"
#include "workqueue/flows/flow_plan.h"
#include "workqueue/flows/job_finder.h"
#include "workqueue/flows/running_job.h"
#include "workqueue/flows/step_watch.h"
#include "workqueue/put/new_job.h"
#include "workqueue/rows/keys.h"

namespace queen
{

namespace
{

void
add_job(PutTarget *target, const Entrance &entrance, DelayedWriter *delayed, PlannedJob *planned)
{
	NewJob job = job_of_object(entrance, &planned->value, target->now, true);
	WorkMessage *message = &job.message;
	JobStep needs = step_new({target->queue.queue_id, planned->own_id}, needs_step, StepKind::needs);

	message->id = planned->own_id;
	message->order = planned->order;
	message->flow = (int16) ((planned->is_needed ? flow_is_needed : 0) |
							 (planned->need_count > 0 ? flow_has_steps | flow_needs_unmet : 0));
	/* a running job can stand for one that must follow others only if those go too, and the flow is not its own next run */
	message->scheduled |= planned->need_count > 0 && (planned->part == nullptr || planned->part->has_delayed_job ||
													  step_watch_is_of_queue(planned->queue));
	/* a timer has no place for these marks */
	if (message->flow != 0 && message->deliver_at != 0)
	{
		const Interval delay = {message->deliver_at - target->now};

		message->postponed_by = interval_in_range(&delay, "delay", 0, max_step_timeout);
		needs.deadline = message->deliver_at;
	}
	/* in a cluster, one node has all the keys of a queue */
	if (key_of(message->headers).data != nullptr || job.unique.key.data != nullptr)
		node_check_bucket(planned->queue, default_partition);
	planned->is_dropped = !new_job_add(target, entrance, delayed, &job);
	planned->is_duplicate = message->duplicate;
	planned->job = {target->queue.queue_id, message->id};
	needs.total = planned->need_count;
	if (needs.total > 0 && !planned->is_dropped)
		(void) step_insert(needs);
}

void
add_to_queue(const FlowPlan &plan, Entrance entrance, std::span<PlannedJob *> jobs, MemoryContext per_job)
{
	DelayedWriter delayed = {CurrentMemoryContext};
	PutTarget target;

	put_open(&target, setting_tenant(), entrance.name, setting_auto_create);
	entrance.queue = &target.queue;
	for (PlannedJob *job : jobs)
		job->order = put_next_order(&target);
	std::ranges::sort(jobs, {}, [](const PlannedJob *job) { return std::tuple(name_view(job->dedup_key), job); });
	for (PlannedJob *job : jobs)
	{
		CHECK_FOR_INTERRUPTS();
		with_row_context(per_job, [&] { plan.for_job(*job, [&] { add_job(&target, entrance, &delayed, job); }); });
	}
	delayed_close(&delayed);
	put_close(&target);
}

void
add_links(const FlowPlan &plan, const JobLink *of_parent, MemoryContext per_job)
{
	Relation table = open_table(Table::job_links, RowExclusiveLock);
	RowBatch batch = {};
	TableWriter writer;
	const auto add = [&](JobLink link, const PlannedJob &need) {
		CHECK_FOR_INTERRUPTS();
		with_row_context(per_job, [&] {
			link.need = need.job;
			link.need_name = need.name.data != nullptr ? name_to_cstring(need.name) : nullptr;
			link_add(&writer, &batch, link);
		});
	};

	table_writer_open(&writer, table, link_cols, false);
	for (const PlannedJob &job : plan.jobs)
	{
		if (of_parent != nullptr)
			add(*of_parent, job);
		for (const int need : plan.needs_of(job))
			if (!job.is_dropped)
				add({job.job, needs_step, {}, job.is_strict}, plan.jobs.items[need]);
	}
	table_writer_flush(&writer, &batch);
	row_batch_close(&batch);
	table_writer_close(&writer);
	table_close(table, NoLock);
	CommandCounterIncrement();
}

void
add_jobs(const FlowPlan &plan, MemoryContext per_job)
{
	LocalArray<PlannedJob *> sorted = {};

	for (PlannedJob &job : plan.jobs)
		if (job.part == nullptr || !job.part->is_left_out)
			sorted.append(&job);
	std::ranges::sort(sorted, {}, [](const PlannedJob *job) { return std::tuple(name_view(job->queue), job); });
	for (PlannedJob **first = sorted.begin(); first != sorted.end();)
	{
		const Name queue = (*first)->queue;
		PlannedJob **end = std::find_if(
			first, sorted.end(), [&](const PlannedJob *job) { return name_view(job->queue) != name_view(queue); });

		add_to_queue(plan, entrance_of_role(GetUserId(), "enqueue_flow", queue), {first, end}, per_job);
		first = end;
	}
}

/*
 * Leave out the parts that have a duplicate, and return whether there are any. A job of this call counts as the original
 * only if it is sure to stay, so those that duplicate earlier jobs go first.
 */
bool
leave_out_duplicates(const FlowPlan &plan)
{
	struct Original
	{
		core::Uuid id;
		const PlannedJob *part;
	};
	LocalHash<Original, core::Uuid> originals;
	bool found = false;

	originals.create("queen flow keys");
	for (const PlannedJob &job : plan.jobs)
		if (job.dedup_key.data != nullptr)
			originals.enter(job.own_id)->part = job.part;
	for (int pass = 0; pass < 2 && !found; pass++)
		for (const PlannedJob &job : plan.jobs)
		{
			if (!job.is_dropped || job.need_count == 0 || job.part->is_left_out)
				continue;
			if (const Original *original = job.job.id != job.own_id ? originals.find(job.job.id) : nullptr;
				original == nullptr || (pass == 1 && original->part != job.part && !original->part->is_left_out))
				found = job.part->is_left_out = true;
		}
	originals.destroy();
	return found;
}

/* Which keys are taken shows only when they are locked, and by then other jobs of their parts have been added. */
void
add_jobs_without_duplicates(const FlowPlan &plan, MemoryContext per_job)
{
	flow_plan_find_parts(plan);
	for (bool has_duplicates = true; has_duplicates;)
	{
		has_duplicates = false;

		ErrorData *error = try_in_subtransaction([&] {
			add_jobs(plan, per_job);
			has_duplicates = leave_out_duplicates(plan);
			if (has_duplicates)
				ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("the flow is a duplicate")));
		});

		if (error != nullptr && !has_duplicates)
			ReThrowError(error);
	}
	for (PlannedJob &job : plan.jobs)
		if (job.part->is_left_out)
			job.is_duplicate = job.is_dropped = true;
}

/* of_parent is the link that each job gets, or null. */
void
add_flow(FunctionCallInfo fcinfo, const FlowPlan &plan, const JobLink *of_parent, bool drops_whole_flows = false)
{
	MemoryContext per_job = AllocSetContextCreate(CurrentMemoryContext, "queen enqueue", ALLOCSET_DEFAULT_SIZES);
	const uint64 ms = message_id_time();
	const auto has_key_and_needs = [](const PlannedJob &job) {
		return job.dedup_key.data != nullptr && job.need_count > 0;
	};

	disk_admit(Table::messages);
	for (PlannedJob &job : plan.jobs)
		job.own_id = message_id_mint(ms);
	if (drops_whole_flows && std::ranges::any_of(plan.jobs, has_key_and_needs))
		add_jobs_without_duplicates(plan, per_job);
	else
		add_jobs(plan, per_job);
	add_links(plan, of_parent, per_job);
	for (const PlannedJob &job : plan.jobs)
		with_row_context(per_job, [&] {
			put_row(fcinfo, {job.name.data != nullptr ? Cell(job.name) : nullptr,
							 null_if(job.is_dropped && job.job.id == job.own_id, (const pg_uuid_t *) job.job.id.bytes),
							 job.queue, job.is_duplicate});
		});
	MemoryContextDelete(per_job);
}

void
put_earlier_children(FunctionCallInfo fcinfo, const JobStep &step)
{
	MemoryContext per_job = AllocSetContextCreate(CurrentMemoryContext, "queen job", ALLOCSET_DEFAULT_SIZES);
	JobFinder finder;
	IndexScan scan;

	job_finder_open(&finder);
	links_open_by_job(&scan, RowExclusiveLock, finder.snapshot);
	for (index_scan_start(&scan, {step.job.queue_id, &step.job.id, name_from_cstring(step.name)});
		 index_scan_next(&scan);)
		with_row_context(per_job, [&] {
			const JobLink link = link_read(scan.slot);

			put_row(fcinfo, {link.need_name, (const pg_uuid_t *) link.need.id.bytes,
							 job_finder_queue_name(&finder, link.need.queue_id), true});
		});
	index_scan_close(&scan);
	job_finder_close(&finder);
	MemoryContextDelete(per_job);
}

} // namespace

/* queen.enqueue_flow(jobs, options) returns setof (name, message_id, queue, duplicate) */
SQL_FUNCTION(queen_enqueue_flow)
{
	constexpr JsonField option_fields[] = {{"duplicates", TEXTOID}};
	NullableDatum duplicates;

	guard_write("queen.enqueue_flow()");
	json_object_read(json_field_jsonb(fcinfo->args[1]), "options", option_fields, &duplicates, "option");
	InitMaterializedSRF(fcinfo, 0);

	const bool drops_whole_flows = json_option_choice(duplicates, "duplicates", {"flow", "job"}) == 0;
	const FlowPlan plan = flow_plan_read(fcinfo->args[0], nullptr);

	add_flow(fcinfo, plan, nullptr, drops_whole_flows);
	return (Datum) 0;
}

/* queen.enqueue_children(message_id, receipt, step, jobs, options) returns the same */
SQL_FUNCTION(queen_enqueue_children)
{
	constexpr JsonField option_fields[] = {{"on_failure", TEXTOID}, {"cancellable", BOOLOID}};
	NullableDatum options[std::size(option_fields)];
	RunningJob running;

	running_job_open(&running, fcinfo, "queen.enqueue_children()");
	json_object_read(json_field_jsonb(fcinfo->args[4]), "options", option_fields, options, "option");

	const auto [on_failure, cancellable] = options;

	InitMaterializedSRF(fcinfo, 0);
	if (!running_job_lock(&running, json_option_flag(cancellable)))
		raise_receipt_lost(running.message_id);

	const JobLink link = {running.job,
						  running.step,
						  {},
						  on_failure.isnull || on_failure_is_strict(json_field_name(on_failure, "on_failure"))};
	const FlowPlan plan = flow_plan_read(fcinfo->args[3], running.reader.queue.name);
	const bool is_cancelled = json_option_flag(cancellable) && running_job_is_cancelled(&running);

	step_watch_go_on(&running);

	JobStep step = step_new(running.job, running.step, StepKind::children);

	step.total = is_cancelled ? 0 : plan.jobs.count;
	if (step.total == 0)
		step.write(is_cancelled ? "cancelled" : "ended");

	const bool is_new = step_insert_or_lock(&step);

	if (is_new)
		step_watch_check_way(running.job, running.step);
	if (is_new && is_cancelled)
		running_job_begin_compensation(&running);
	running_job_go_on(&running);
	receipt_reader_close(&running.reader);
	if (is_new && !is_cancelled)
		add_flow(fcinfo, plan, &link);
	else
		put_earlier_children(fcinfo, step);
	return (Datum) 0;
}

} // namespace queen
