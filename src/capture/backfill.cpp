/*
 * backfill.cpp: CALL queen.backfill, which sends the rows that a table has.
 *
 * Raises, and commits. Locks: the rows of one batch FOR SHARE; in other transactions, the queue's row. Runs in backends.
 */

#include "capture/obstacles.h"
#include "capture/row_walk.h"
#include "capture/sender.h"
#include "log/catalog/groups.h"
#include "queue/queues.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"

namespace queen
{

namespace
{

/* Saving the position changes the queue's row, which makes all sessions look up its names again. */
constexpr int batches_per_save = 32;

/* The member of the queue's row that holds the positions of unfinished backfills. */
constexpr const char *backfills_extra = "backfills";
constexpr const char *position_name = "%u/%lld/%lld";

struct Backfill
{
	FunctionCallInfo call;
	const char *group; /* null: all */
	char name[64];	   /* of its position; a new capture, log or group makes it another backfill */
	RowWalk walk;

	/* Each transaction looks these up again. */
	Capture capture;
	QueueRow queue;
};

void
look_up(Backfill *backfill)
{
	const Name queue = name_argument(backfill->call, 1, "queue");
	GroupRow group = {};

	guard_write("queen.backfill()");
	check_queue_right(backfill->call, Right::producer, queue, nullptr);
	LockRelationOid(source_argument(backfill->call), AccessShareLock);

	const Oid source = source_argument(backfill->call);
	const bool is_first = backfill->name[0] == '\0';

	if (!capture_find(source, queue, &backfill->capture))
		ereport(ERROR,
				(errcode(ERRCODE_UNDEFINED_OBJECT),
				 errmsg("table \"%s\" is not captured into queue \"%s\"", get_rel_name(source), name_to_cstring(queue)),
				 errhint("Call queen.declare_capture() first.")));
	if (is_first)
		capture_check_triggers(backfill->capture).raise_if_any(backfill->capture);
	if (is_first)
		capture_create_queue(backfill->capture);
	queue_get(&backfill->capture.tenant, queue, &backfill->queue);
	if (backfill->group != nullptr && !group_find(backfill->queue.queue_id, name_from_cstring(backfill->group), &group))
		raise_unknown_group(backfill->queue.name, name_from_cstring(backfill->group));

	const char *name = psprintf(position_name, backfill->capture.trigger, (long long) backfill->queue.log_id,
								(long long) group.group_id);

	if (!is_first && strcmp(name, backfill->name) != 0)
		raise_wrong_state(
			errmsg("backfill into queue \"%s\" is out of date", backfill->queue.name),
			errdetail("The queue was purged, or the queue, group or capture was dropped and created again."),
			errhint("Call queen.backfill() again."));
	strlcpy(backfill->name, name, sizeof(backfill->name));
}

/* ---- the position ---- */

constexpr JsonField position_fields[] = {
	{"leaf", INT8OID}, {"index", INT8OID}, {"rows", INT8OID}, {"key", JSONBOID}, {"run", INT8OID}};

void
load_position(Backfill *backfill)
{
	JsonbValue *stored = jsonb_member(queue_extra(&backfill->queue, backfills_extra), backfill->name);
	NullableDatum values[lengthof(position_fields)];

	if (stored == nullptr)
		return;
	json_object_read(JsonbValueToJsonb(stored), "position", position_fields, values);
	backfill->walk.leaf = DatumGetInt64(values[0].value);
	backfill->walk.index = DatumGetInt64(values[1].value);
	backfill->walk.rows = DatumGetInt64(values[2].value);
	backfill->walk.last_key = names_option(values[3], "key");
	ereport(NOTICE, (errmsg("resuming the backfill after %lld rows", (long long) backfill->walk.rows)));
}

/* Remove the positions that nothing can resume, since their capture, log or group is gone. */
Jsonb *
without_stale_positions(const QueueRow *queue)
{
	Jsonb *all = queue_extra(queue, backfills_extra);

	if (all != nullptr)
		jsonb_each_member(all, [&](const char *name, JsonbValue *) {
			Oid trigger;
			long long log_id;
			long long group_id;
			GroupRow group;

			if (sscanf(name, position_name, &trigger, &log_id, &group_id) != 3 || log_id != queue->log_id ||
				!OidIsValid(capture_of_trigger(trigger).trigger) ||
				(group_id != 0 && !group_find_by_id(group_id, &group)))
				all = jsonb_without(all, name);
		});
	return all;
}

enum class Save
{
	first,
	later,
	last,
};

/* Of two backfills that run at once, only the one that began later saves: the other's rows may have been thrown away. */
void
save_position(Backfill *backfill, int64 run, Save save)
{
	StringInfo json = makeStringInfo();
	QueueRow *queue = &backfill->queue;

	if (!queue_lock(&backfill->capture.tenant, name_from_cstring(backfill->capture.queue), queue))
		raise_unknown_queue(name_from_cstring(backfill->capture.queue));

	Jsonb *all = without_stale_positions(queue);
	JsonbValue *stored = jsonb_member(all, backfill->name);
	JsonbValue *stored_run = stored != nullptr ? jsonb_member(JsonbValueToJsonb(stored), "run") : nullptr;

	if (save == Save::first || (stored_run != nullptr && atoll(json_of(stored_run)) == run))
	{
		appendStringInfo(json, "{\"run\": %lld, \"leaf\": %lld, \"index\": %lld, \"rows\": %lld", (long long) run,
						 (long long) backfill->walk.leaf, (long long) backfill->walk.index,
						 (long long) backfill->walk.rows);
		append_names(json, "key", backfill->walk.last_key);
		appendStringInfoChar(json, '}');
		all = save == Save::last ? jsonb_without(all, backfill->name) : jsonb_with(all, backfill->name, json->data);
		queue_set_extra(queue, backfills_extra,
						JB_ROOT_COUNT(all) > 0 ? JsonbToCString(nullptr, &all->root, 0) : nullptr);
		queue_write_locked(queue);
	}
}

} // namespace

/* CALL queen.backfill(source, queue, options) */
SQL_FUNCTION(queen_backfill)
{
	constexpr JsonField fields[] = {{"consumer_group", TEXTOID, true}, {"resume", BOOLOID}};
	NullableDatum options[lengthof(fields)];
	Backfill backfill = {fcinfo};
	const int64 run = GetCurrentTimestamp();
	bool has_more = true;

	guard_procedure(fcinfo, "queen.backfill()",
					"It commits after each batch of rows. Send the CALL by itself, in autocommit mode.");
	json_object_read(json_field_jsonb(fcinfo->args[2]), "options", fields, options, "option");
	if (!options[0].isnull)
		backfill.group = name_to_cstring(json_field_name(options[0], "consumer_group"));
	look_up(&backfill);
	if (json_option_flag(options[1]))
		load_position(&backfill);
	save_position(&backfill, run, Save::first);
	SPI_connect_ext(SPI_OPT_NONATOMIC);

	/* each batch reads the key that the previous one has left */
	MemoryContext contexts[] = {AllocSetContextCreate(CurrentMemoryContext, "queen backfill", ALLOCSET_DEFAULT_SIZES),
								AllocSetContextCreate(CurrentMemoryContext, "queen backfill", ALLOCSET_DEFAULT_SIZES)};

	for (int64 batch = 1; has_more; batch++)
	{
		SPI_commit();
		if (TransactionIdIsValid(backfill.walk.blocker))
			XactLockTableWait(std::exchange(backfill.walk.blocker, InvalidTransactionId), nullptr, nullptr, XLTW_None);
		MemoryContextReset(contexts[batch % 2]);
		MemoryContextSwitchTo(contexts[batch % 2]);
		PushActiveSnapshot(GetLatestSnapshot());
		look_up(&backfill);
		has_more = backfill.walk.send_next(backfill.capture, backfill.group);
		PopActiveSnapshot();
		if (has_more && batch % batches_per_save != 0)
			continue;
		SPI_commit();
		PushActiveSnapshot(GetLatestSnapshot());
		save_position(&backfill, run, has_more ? Save::later : Save::last);
		PopActiveSnapshot();
	}
	SPI_finish();
	PG_RETURN_VOID();
}

} // namespace queen
