/*
 * handler_states.cpp: queen_internal.stat_handlers, and the problems of handlers. See handler_states.h.
 *
 * Raises. Locks: those of handlers/target.cpp. Runs in backends, also on a standby.
 */
#include "bgworker/handler_states.h"

#include <algorithm>

#include "bgworker/registry.h"
#include "handlers/target.h"
#include "hotlist/pool.h"
#include "monitor/published.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/processes/handler_slots.h"
#include "server/processes/worker_budget.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/take/take_scan.h"

namespace queen
{

namespace
{

namespace hot = core::hotlist;

/* Handlers take turns, so a shorter wait for a process is no problem. */
constexpr core::Micros long_wait = USECS_PER_MINUTE;

constexpr const char *budget_hint =
	"Raise max_worker_processes, or queen.max_workers and queen.max_handler_workers if they are set.";

constexpr JsonField handler_view_options[] = {{"skip_locked", BOOLOID}};

struct Survey
{
	HandlerRequest request;
	LocalArray<HandlerSlot> slots;
	Obstacle of_all;
};

struct HandlerState
{
	const char *name;
	Obstacle reason;
	const char *problem; /* its code, or null */
	LocalArray<Datum> pids;
	TimestampTz running_since = DT_NOEND;
};

Obstacle
obstacle_of_all()
{
	RegistryEntry entry;

	if (RecoveryInProgress())
		return {0, "the server is a standby", "Handlers run on the primary, and here after a promotion."};
	if (!setting_preloaded())
		return {0, "queen is not preloaded", "Add queen to shared_preload_libraries, or CALL queen.run_handlers()."};
	if (!setting_handlers)
		return {0, "queen.handlers is off", "Set it to on, and reload the configuration."};
	if (!registry_entry_of(MyDatabaseId, &entry) || entry.dismissed)
		return {0, "the database gets no background workers", "queen.status() says why."};
	if (agenda_lacks_slot())
		return {0, "all background worker slots are taken", "Raise max_worker_processes."};
	if (!worker_budget_allows_handlers())
		return {0, "the settings leave no process for handlers", budget_hint};
	return {};
}

Survey
take_survey()
{
	Survey survey = {.of_all = obstacle_of_all()};

	survey.slots = handler_slots_read(MyDatabaseId, &survey.request);
	/* a handler that needed its first process would have replaced the request for a further one */
	if (std::ranges::any_of(survey.slots,
							[&](const HandlerSlot &slot) { return slot.is_serving(survey.request.handler); }))
		survey.request = {};
	return survey;
}

bool
has_collected_backlog(const QueueRow *queue, const GroupRow *group)
{
	PublishedRows rows = published_open(own_install_id());
	const QueueState *state = rows.find(queue->queue_id);
	const GroupState *of_group = state != nullptr && group != nullptr ? rows.find(*state, group->group_id) : nullptr;
	const bool has = group != nullptr ? of_group != nullptr && of_group->gauges.ready > 0
									  : state != nullptr && state->total.ready > 0;

	published_close(&rows);
	return has;
}

/* By shared memory. Marks expire, and not every group has a ring; the last collection then decides. */
bool
may_have_messages(const QueueRow *queue, const GroupRow *group)
{
	hot::RingRef ring;
	TimestampTz until;

	if (queue->kind == QueueKind::work)
		return !take_marks_show_none(own_install_id(), queue->log_id, &until) && has_collected_backlog(queue, nullptr);
	if (hotlist_exists() &&
		hot::ring_find(hotlist(), hotlist_ring_key(own_install_id(), queue->queue_id, group->group_id), &ring))
		return hot::ready_count(hotlist(), ring) > 0;
	return has_collected_backlog(queue, group);
}

/* Of a handler that is not running. */
HandlerState
state_at_rest(const Survey *survey, const HandlerRow *row, bool has_process)
{
	HandlerTarget target;

	if (const Obstacle obstacle = handler_resolve(row, &target); obstacle.message != nullptr)
		return {"blocked", obstacle, "handler_blocked"};
	if (survey->of_all.message != nullptr)
		return {"off", survey->of_all};
	if (const char *trouble = handler_trouble(row->id, 3 * handler_retry_interval))
		return {"blocked",
				{0, trouble, "It is tried again every few seconds. The server's log says more."},
				"handler_blocked"};
	if (!target.has_queue)
		return {"idle"};
	if (target.is_paused)
		return {"paused", {0, target.queue.paused ? "the queue is paused" : "the consumer group is paused"}};
	if (has_process || !OidIsValid(survey->request.role) ||
		(survey->request.handler != row->id && !may_have_messages(&target.queue, &target.group)))
		return {"idle"};
	return {"waiting",
			{0, "no process is free", budget_hint},
			monotonic_now() - survey->request.since >= long_wait ? "handler_waiting" : nullptr};
}

HandlerState
state_of(const Survey *survey, const HandlerRow *row)
{
	HandlerState state = {"running"};

	for (const HandlerSlot &slot : survey->slots)
		if (slot.handler == row->id && slot.pid != 0)
		{
			state.pids.append(Int32GetDatum(slot.pid));
			if (slot.running_since != 0)
				state.running_since = Min(state.running_since, slot.running_since);
			if (slot.is_stuck)
			{
				state.name = "blocked";
				state.problem = "handler_blocked";
				state.reason = {
					0, psprintf("process %d does not react to a cancel", slot.pid),
					"Its function is in code that PostgreSQL cannot interrupt, such as a loop in PL/Perl. Unless that ends, only an immediate shutdown frees the process."};
			}
		}
	if (state.running_since != DT_NOEND)
		return state;

	HandlerState at_rest = state_at_rest(survey, row, state.pids.count > 0);

	at_rest.pids = state.pids;
	return at_rest;
}

Cell
interval_cell(int64 microseconds)
{
	auto *interval = (Interval *) palloc0(sizeof(Interval));

	interval->time = microseconds;
	return datum_cell(IntervalPGetDatum(interval), microseconds == 0);
}

void
put_handlers(FunctionCallInfo fcinfo)
{
	const Survey survey = take_survey();

	for (const HandlerRow &row : handlers_read(sees_all_statistics(fcinfo) ? nullptr : setting_tenant()))
	{
		const HandlerState state = state_of(&survey, &row);
		ArrayType *pids =
			construct_array(state.pids.items, state.pids.count, INT4OID, sizeof(int32), true, TYPALIGN_INT);

		put_row(fcinfo, {&row.tenant, row.queue, null_if(!row.is_of_log(), row.group), handler_function_text(&row),
						 row.role, state.name, state.reason.message, datum_cell(PointerGetDatum(pids)),
						 null_if(state.running_since == DT_NOEND, state.running_since), row.workers, row.max_messages,
						 interval_cell(row.timeout), row.search_path, row.declared_at});
	}
}

} // namespace

void
handler_problems_find(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, const QueueRow *queue,
					  LocalArray<Problem> *problems)
{
	const Name name = queue != nullptr ? name_from_cstring(queue->name) : Name{};
	const Survey survey = take_survey();
	bool sees_any = false;

	for (const HandlerRow &row : queue != nullptr ? handlers_read(&queue->tenant, &name) : handlers_read(tenant))
	{
		if (!may_use_queue(fcinfo, Right::admin, name_from_cstring(row.queue)))
			continue;
		sees_any = true;
		if (const HandlerState state = state_of(&survey, &row); state.problem != nullptr)
			problems->append({Severity::warning, state.problem,
							  psprintf("The handler of %squeue \"%s\" does not run",
									   row.is_of_log() ? psprintf("group \"%s\" of ", row.group) : "", row.queue),
							  psprintf("Its messages wait, because %s.", state.reason.message), state.reason.hint, 0,
							  &row.tenant, row.queue, row.is_of_log() ? row.group : nullptr});
	}
	if (sees_any && survey.of_all.message != nullptr && !RecoveryInProgress())
		problems->append({Severity::warning, "handlers_off", "Handlers do not run",
						  psprintf("Their messages wait, because %s.", survey.of_all.message), survey.of_all.hint});
}

/* queen_internal.stat_handlers(options) returns setof record */
SQL_FUNCTION(queen_stat_handlers)
{
	NullableDatum skips_locked;

	json_object_read(json_field_jsonb(fcinfo->args[0]), "options", handler_view_options, &skips_locked, "option");
	InitMaterializedSRF(fcinfo, 0);
	if (skips_locked.isnull || !DatumGetBool(skips_locked.value))
		put_handlers(fcinfo);
	else if (ErrorData *error = try_without_waiting([&] { put_handlers(fcinfo); });
			 error != nullptr && error->sqlerrcode != ERRCODE_LOCK_NOT_AVAILABLE)
		ReThrowError(error);
	return keep_visible_statistics(fcinfo);
}

} // namespace queen
