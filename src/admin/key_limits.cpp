/*
 * key_limits.cpp: queen.configure_key and list_key_limits.
 *
 * Raises. Locks: the queue's row, if a limit changes. Runs in backends; listing also on a standby.
 */
#include "admin/key_limits.h"

#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/rewrites.h"
#include "workqueue/rows/keys.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

using ledger::Override;

struct KeyOption
{
	const char *name;
	std::int64_t Override::*value;
};

constexpr KeyOption key_options[] = {{"max_in_flight_per_key", &Override::in_flight},
									 {"rate_limit_per_key", &Override::rate},
									 {"rate_interval_per_key", &Override::interval}};

void
check_work_queue(const QueueRow *queue)
{
	queue_check_kind(queue, QueueKind::work, "Only the messages of a work queue have keys.");
}

Override
per_key_options(const QueueRow *queue)
{
	const QueueOptions &options = queue->options;

	return {options.max_in_flight_per_key, options.rate_limit_per_key, options.rate_interval_per_key};
}

const KeyOption &
find_option(const char *name)
{
	for (const KeyOption &option : key_options)
		if (strcmp(option.name, name) == 0)
			return option;
	raise_invalid(errmsg("unrecognized option \"%s\" of a key", excerpt(name)),
				  errhint("Valid options are: max_in_flight_per_key, rate_limit_per_key, rate_interval_per_key."));
}

/* Values are those of the queue's option, and 0 to hold the key. */
int64
parse(const QueueRow *queue, const KeyOption &option, JsonbValue *value)
{
	QueueRow scratch = *queue;

	if (value->type == jbvNull)
		return Override::inherited;
	if (value->type == jbvNumeric && option.value == &Override::in_flight && json_float_of(value) == 0)
		return 0;
	/* an array or object is refused whatever it holds, and may be too large to print */
	const char *json = value->type != jbvBinary						   ? json_of(value)
					   : JsonContainerIsObject(value->val.binary.data) ? "{}"
																	   : "[]";

	queue_options_merge(&scratch, jsonb_with(nullptr, option.name, json));
	return per_key_options(&scratch).*option.value;
}

/* What the key's override is after these changes. */
Override
merged(const QueueRow *queue, Override own, Jsonb *changes)
{
	JsonbValue scalar;

	if (JB_ROOT_IS_SCALAR(changes) && JsonbExtractScalar(&changes->root, &scalar) && scalar.type == jbvNull)
		return ledger::no_override;
	if (!JB_ROOT_IS_OBJECT(changes))
		raise_invalid(errmsg("options must be a JSON object"),
					  errhint("For example: '{\"max_in_flight_per_key\": 10}'. 'null' removes all limits of the key."));
	jsonb_each_member(changes, [&](const char *name, JsonbValue *value) {
		const KeyOption &option = find_option(name);

		own.*option.value = parse(queue, option, value);
	});
	return own;
}

} // namespace

Datum
key_options_jsonb(const Override &own)
{
	Jsonb *object = DatumGetJsonbP(jsonb_parse("{}"));

	for (const KeyOption &option : key_options)
		if (const int64 value = own.*option.value; value != Override::inherited)
			object = jsonb_with(object, option.name,
								option.value == &Override::interval ? json_string(interval_text(value))
								: value == Override::off			? "\"off\""
																	: psprintf("%d", (int) value));
	return JsonbPGetDatum(object);
}

Override
key_configure(Name queue_name, Name key, Jsonb *changes)
{
	const int64 hash = key_hash_of(key);
	QueueRow queue;
	Override own;
	const auto is_change = [&](bool found) {
		if (!found)
			raise_unknown_queue(queue_name);
		check_work_queue(&queue);

		const Override before = override_find(queue.queue_id, hash);

		own = merged(&queue, before, changes);
		return own != before;
	};

	/* a call that changes nothing waits for nobody */
	if (is_change(queue_find(setting_tenant(), queue_name, &queue)) &&
		is_change(queue_lock(setting_tenant(), queue_name, &queue)))
	{
		/* every dequeue would fail, whatever its key */
		if (shared_ledger == nullptr && own != ledger::no_override)
			raise_wrong_state(
				errmsg("could not limit a key of queue \"%s\" because queen is not preloaded", queue.name),
				errhint("Add queen to shared_preload_libraries."));
		override_store(&queue, hash, key, own);
	}
	for (const KeyOption &option : key_options)
		if (own.*option.value == Override::inherited)
			own.*option.value = per_key_options(&queue).*option.value;
	return own;
}

/* queen.configure_key(queue, key, options jsonb) returns jsonb */
SQL_FUNCTION(queen_configure_key)
{
	guard_write("queen.configure_key()");

	const Name name = queue_argument(fcinfo, Right::admin);
	const Name key = name_argument(fcinfo, 1, "key");

	require_argument(fcinfo, 2, "options");
	return key_options_jsonb(key_configure(name, key, PG_GETARG_JSONB_P(2)));
}

/* queen.list_key_limits(queue, key, after, max_rows) returns setof (key, options, changed_at, resume_after) */
SQL_FUNCTION(queen_list_key_limits)
{
	const Name name = queue_argument(fcinfo, Right::admin);
	const Name after = PG_ARGISNULL(2) ? Name{"", 0} : name_argument(fcinfo, 2, "after");
	int64 left = max_rows_argument(fcinfo, 3);
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen key limit", ALLOCSET_DEFAULT_SIZES);
	QueueRow queue;
	IndexScan scan;

	queue_get(setting_tenant(), name, &queue);
	check_work_queue(&queue);
	InitMaterializedSRF(fcinfo, 0);

	Snapshot snapshot = register_snapshot_for({Table::key_limits});

	index_scan_open(&scan, Table::key_limits, {key_limit_col_queue_id + 1, key_limit_col_key + 1}, AccessShareLock,
					snapshot);
	index_scan_set_keys(&scan, {queue.queue_id, {key_above, after}});
	if (!PG_ARGISNULL(1))
		index_scan_set_keys(&scan, {queue.queue_id, name_argument(fcinfo, 1, "key")});
	index_scan_start(&scan);
	while (left-- > 0 && index_scan_next(&scan))
		with_row_context(per_row, [&] {
			const Cell key = slot_cell(scan.slot, key_limit_col_key);

			/* only a row that was asked for by its key can fail this */
			if (strcmp(TextDatumGetCString(key.datum), name_to_cstring(after)) > 0)
				put_row(fcinfo, {key, datum_cell(key_options_jsonb(override_from_slot(scan.slot))),
								 slot_cell(scan.slot, key_limit_col_changed_at), key});
		});
	index_scan_close(&scan);
	UnregisterSnapshot(snapshot);
	return (Datum) 0;
}

} // namespace queen
