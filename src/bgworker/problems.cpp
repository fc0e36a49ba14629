/*
 * problems.cpp: queen.list_problems, which adds the problems of the installation to those of the queues, and
 * queen.dismiss_problem.
 *
 * Raises. Locks: those of status.cpp and monitor/queue_problems.cpp. Runs in backends, also on a standby.
 */
#include <algorithm>

#include "bgworker/handler_states.h"
#include "bgworker/registry.h"
#include "bgworker/shortages.h"
#include "bgworker/status.h"
#include "monitor/capture_problems.h"
#include "monitor/cron_problems.h"
#include "monitor/database_problems.h"
#include "monitor/flow_problems.h"
#include "monitor/loss_problems.h"
#include "monitor/published.h"
#include "monitor/queue_problems.h"
#include "monitor/space_problems.h"
#include "monitor/type_problems.h"
#include "monitor/visible_errors.h"
#include "server/calls/call_site.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/clock.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

enum ProblemsArgument : int
{
	arg_queue,
	arg_max_rows,
	arg_tenant,
	arg_options,
};

constexpr const char *severity_names[] = {"critical", "warning", "notice"};

/* These two are those of monitoring/queen_alerts.yaml. */
constexpr int64 stale_after = 2 * USECS_PER_MINUTE;
constexpr int64 held_transactions = 1000000;

/* A row of queen.status() that is a problem. */
struct Diagnosis
{
	const char *item;
	const char *state; /* null: any */
	Severity severity;
	const char *code;
	const char *message;
	bool is_for_all; /* it says that the list may be incomplete, so even an admin of some queues is told */
};

constexpr Diagnosis diagnoses[] = {
	{"extension", nullptr, Severity::warning, "update_needed", "The extension is older than its library"},
	{"workers", "not preloaded", Severity::warning, "not_preloaded", "queen is not preloaded", true},
	{"state", "standby", Severity::notice, "standby", "This server is a standby", true},
	{"workers", "waiting", Severity::warning, "worker_absent", "The background workers wait for a restore"},
	{"timers", "off", Severity::notice, "timers_off", "Timers are switched off"},
	{"cleaning", "off", Severity::notice, "cleaning_off", "The clean-up is switched off"},
	{"cleaning", "behind", Severity::warning, "retention_behind", "Old messages are not deleted in time"},
	{"state", "off", Severity::warning, "stale_statistics", "The state of the queues is not collected", true},
	{"state", "no room", Severity::warning, "stale_statistics", "The state of the queues is not collected", true},
	{"state", "none yet", Severity::notice, "stale_statistics", "The state of the queues is not collected yet", true},
	{"state", "incomplete", Severity::warning, "incomplete_statistics", "Not all queues are watched", true},
	{"limits", "overflowing", Severity::warning, "limits_overflow", "Limits do not fit into memory"},
	{"dedup", "overflowing", Severity::warning, "dedup_overflow", "Dedup keys do not fit into memory"},
	{"tables", "altered", Severity::notice, "altered_tables", "The tables of queen have been altered"},
};

void
add_status(LocalArray<Problem> *problems, bool sees_all_queues)
{
	bool has_absent = false;
	const StatusItems items = status_of_installation();

	for (const StatusItem &item : items)
		for (const Diagnosis &known : diagnoses)
			if (strcmp(item.item, known.item) == 0 && (known.state == nullptr || strcmp(item.state, known.state) == 0))
				if (sees_all_queues || known.is_for_all)
					problems->append({known.severity, known.code, known.message, item.detail, item.hint});
	for (const StatusItem &item : items)
	{
		const bool is_keeper = strcmp(item.item, worker_name(WorkerKind::keeper)) == 0;

		if ((!is_keeper && strcmp(item.item, worker_name(WorkerKind::pulse)) != 0) ||
			strcmp(item.state, "running") == 0 || strcmp(item.state, "starting") == 0 || has_absent || !sees_all_queues)
			continue;
		has_absent = true;
		problems->append({Severity::critical, "worker_absent", psprintf("The %s of queen does not run", item.item),
						  psprintf("The state of this background worker is \"%s\". %s", item.state,
								   is_keeper ? "Nothing is cleaned up or collected, and timers may wait."
											 : "Timers wait, and waiting consumers are woken late."),
						  item.hint});
	}
}

void
add_collector(LocalArray<Problem> *problems, bool sees_errors)
{
	const int64 interval = (int64) setting_collect_interval * USECS_PER_SEC;
	CollectorRecord record;

	if (!published_record(own_install_id(), &record) || !setting_preloaded() || RecoveryInProgress() || interval == 0)
		return;

	const int64 age = monotonic_now() - record.collected;

	if (!record.failing && age <= Max(stale_after, 2 * Max(interval, record.rest + record.last_took)))
		return;
	problems->append(
		{Severity::warning, "stale_statistics",
		 record.collected_at == 0 ? "The state of the queues is not collected"
								  : psprintf("The state of the queues is %s old", duration_in_words(age)),
		 !record.failing ? "The keeper does not run, waits for a lock, or gets too few turns under queen.max_workers."
		 /* it may name the queue of another tenant */
		 : sees_errors ? psprintf("The last collection failed: %s.", record.last_message)
					   : "The last collection failed.",
		 "pg_stat_queen_collector, pg_stat_queen_workers and the server's log say more.", record.collected_at});
}

/* Null unless the caller may read the view that knows it. */
const char *
describe_horizon_holder()
{
	const Oid view = get_relname_relid("pg_stat_queen_storage", get_namespace_oid("queen", false));
	const MemoryContext caller = CurrentMemoryContext;
	const char *holder = nullptr;

	if (pg_class_aclcheck(view, GetUserId(), ACL_SELECT) != ACLCHECK_OK || SPI_connect() != SPI_OK_CONNECT)
		return nullptr;
	if (SPI_execute(
			"SELECT pg_catalog.concat_ws(' ', horizon_kind, horizon_pid, pg_catalog.quote_literal(horizon_name)) "
			"FROM queen.pg_stat_queen_storage WHERE horizon_kind IS NOT NULL LIMIT 1",
			false, 1) == SPI_OK_SELECT &&
		SPI_processed == 1)
		holder = MemoryContextStrdup(caller, SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1));
	(void) SPI_finish();
	return holder;
}

void
add_horizon(LocalArray<Problem> *problems, bool sees_holder)
{
	Relation table = open_table(Table::queues, AccessShareLock);
	const TransactionId oldest = GetOldestNonRemovableTransactionId(table);
	const int64 age = (int32) (ReadNextTransactionId() - oldest);

	table_close(table, NoLock);
	if (age <= held_transactions || RecoveryInProgress())
		return;

	const char *holder = sees_holder ? describe_horizon_holder() : nullptr;

	problems->append({Severity::warning, "held_snapshot", "An old snapshot keeps deleted rows from being removed",
					  psprintf("It is %lld transactions old, so the tables grow.%s", (long long) age,
							   holder != nullptr ? psprintf(" It is held by %s.", holder) : ""),
					  "End the transaction, or drop the replication slot. pg_stat_queen_storage names it."});
}

/* Add those of one queue, or of all for an empty row. Returns how many more there are than max_rows has let it add. */
int64
add_queues(FunctionCallInfo fcinfo, const pg_uuid_t *tenant, const QueueRow &only, int64 max_rows, Listed listed,
		   LocalArray<Problem> *problems)
{
	search_begin();

	const bool is_one = only.queue_id != 0;
	const Dismissals dismissals = dismissals_read();
	const auto is_hidden = [&](const Problem &problem) { return !listed.has(problem.is_dismissed); };

	handler_problems_find(fcinfo, tenant, is_one ? &only : nullptr, problems);
	for (Problem &of_handler : *problems)
		of_handler.causes = {{hash_of_error(of_handler.detail)}};
	flow_problems_find(fcinfo, tenant, only.queue_id, problems);
	loss_problems_find(fcinfo, tenant, only.queue_id, problems);
	capture_problems_find(fcinfo, is_one ? &only.tenant : tenant, is_one ? only.name : nullptr, problems);
	cron_problems_find(fcinfo, is_one ? &only.tenant : tenant, is_one ? only.name : nullptr, problems);
	type_problems_find(fcinfo, tenant, only.queue_id, problems);
	for (Problem &problem : *problems)
		problem.is_dismissed = dismissals.hide(problem);

	const int64 so_far = problems->count;
	const int64 found = queue_problems_find(fcinfo, tenant, only.queue_id, max_rows, dismissals, listed, problems);
	const int64 left_out = found - (problems->count - so_far);

	if (const char *gap = search_end())
		problems->append({Severity::warning, "incomplete_statistics", "Some problems could not be looked for", gap,
						  "Until that ends, this list may lack problems."});
	/* only now, or the dismissal of failing types would bring up the problems that they stand for */
	problems->count = (int) (std::remove_if(problems->begin(), problems->end(), is_hidden) - problems->begin());
	return left_out;
}

/* The hash of an error would let a role that may not read it check a guess. */
const char *
as_seen(const Problem &problem)
{
	Dismissal seen = dismissal_of(problem);

	seen.has_any_cause = seen.causes.kept[0] != 0 && !may_see_errors(problem.tenant, problem.queue);
	return dismissal_as_text(seen);
}

void
put_problem(FunctionCallInfo fcinfo, const Problem &problem, int64 total)
{
	put_row(fcinfo, {severity_names[(int) problem.severity], problem.code, problem.tenant, problem.queue, problem.group,
					 null_if(problem.since == 0, problem.since), problem.message, problem.detail, problem.hint, total,
					 problem.subject, datum_cell(uuid_to_datum(problem.message_id), problem.message_id == core::Uuid{}),
					 problem.is_dismissed, problem.queue != nullptr ? as_seen(problem) : nullptr});
}

} // namespace

/* queen.list_problems(queue, max_rows, tenant) returns setof record, and stat_problems, which has options and more columns */
SQL_FUNCTION(queen_list_problems)
{
	const pg_uuid_t *tenant = statistics_tenant_argument(fcinfo, arg_tenant);
	const bool sees_all_queues = may_use_all_queues(fcinfo, Right::admin);
	int64 left = max_rows_argument(fcinfo, arg_max_rows);
	LocalArray<Problem> problems = {};
	QueueRow only = {};
	constexpr JsonField fields[] = {{"with_dismissed", BOOLOID}, {"only_dismissed", BOOLOID}};
	NullableDatum options[lengthof(fields)];

	json_object_read(PG_NARGS() > arg_options ? json_field_jsonb(fcinfo->args[arg_options]) : nullptr, "options",
					 fields, options, "option");

	const Listed listed = {!json_option_flag(options[1]), json_option_flag(options[0]) || json_option_flag(options[1])};

	if (has_argument(fcinfo, arg_queue))
		queue_get(tenant != nullptr ? tenant : setting_tenant(), queue_argument(fcinfo, Right::admin), &only);
	add_status(&problems, sees_all_queues);
	add_collector(&problems, sees_all_statistics(fcinfo));
	if (sees_all_queues)
	{
		database_problems_find(&problems, sees_all_statistics(fcinfo));
		add_horizon(&problems, sees_all_statistics(fcinfo));
		shortages_add_problems(&problems);
		space_problems_find(&problems);
	}

	const int64 left_out = add_queues(fcinfo, tenant, only, left, listed, &problems);

	InitMaterializedSRF(fcinfo, 0);
	for (const bool is_dismissed : {false, true})
		for (const Severity severity : {Severity::critical, Severity::warning, Severity::notice})
			for (const Problem &problem : problems)
				if (problem.is_dismissed == is_dismissed && problem.severity == severity && left-- > 0)
					put_problem(fcinfo, problem, problems.count + left_out);
	return (Datum) 0;
}

/* queen.dismiss_problem(queue, code, consumer_group, subject, options) returns integer */
SQL_FUNCTION(queen_dismiss_problem)
{
	LocalArray<Problem> problems = {};
	constexpr JsonField fields[] = {{"restore", BOOLOID}, {"as_seen", TEXTOID, true}};
	NullableDatum options[lengthof(fields)];
	QueueRow queue;
	int32 count = 0;

	guard_write("queen.dismiss_problem()");
	queue_get(setting_tenant(), queue_argument(fcinfo, Right::admin), &queue);
	json_object_read(json_field_jsonb(fcinfo->args[4]), "options", fields, options, "option");

	const bool restores = json_option_flag(options[0]);
	const LocalArray<Dismissal> seen =
		options[1].isnull ? LocalArray<Dismissal>{} : dismissals_from_text(TextDatumGetCString(options[1].value));
	const auto was_seen = [&](const Problem &problem) {
		return options[1].isnull || std::ranges::any_of(seen, [&](const Dismissal &it) { return it.covers(problem); });
	};
	const char *code = dismissal_code(name_to_cstring(name_argument(fcinfo, 1, "code")));
	const char *group = has_filter(fcinfo, 2, "consumer_group") ? TextDatumGetCString(PG_GETARG_DATUM(2)) : nullptr;
	const char *subject = has_filter(fcinfo, 3, "subject") ? TextDatumGetCString(PG_GETARG_DATUM(3)) : nullptr;
	const auto matches = [](const char *wanted, const char *value) {
		return wanted == nullptr || (value != nullptr && strcmp(wanted, value) == 0);
	};

	(void) add_queues(fcinfo, &queue.tenant, queue, PG_INT32_MAX, {!restores, restores}, &problems);
	for (const Problem &problem : problems)
		if (problem.queue != nullptr && strcmp(dismissal_code(problem.code), code) == 0 &&
			matches(group, problem.group) && matches(subject, problem.subject) && was_seen(problem))
		{
			(restores ? dismissal_delete : dismissal_store)(queue.queue_id, problem);
			count++;
		}
	return Int32GetDatum(count);
}

} // namespace queen
