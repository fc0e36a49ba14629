/*
 * declare.cpp: queen.declare_capture, drop_capture and list_captures.
 *
 * Raises. Locks: the table, as CREATE TRIGGER and DROP TRIGGER do, if something changes; then the names of a new queue.
 * The list briefly locks each table for reading. Runs in backends.
 */
#include "capture/sender.h"
#include "core/key_hash.h"
#include "queue/queues.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

constexpr int32 default_partitions = 64;

/* Triggers fire in the order of their names. This one comes first, so that the others seldom overtake it. */
const char *
trigger_name_for(Name queue)
{
	const char *full = psprintf("%s%s", uuid_text(setting_tenant()), name_to_cstring(queue));

	return psprintf("0_queen_capture_%.*s_%.8s", pg_mbcliplen(queue.data, queue.size, 32), queue.data,
					uuid_text(core::key_hash({(const uint8 *) full, strlen(full)})));
}

void
check_columns(const Capture &capture)
{
	for (const Names &names : {capture.columns, capture.partition_by})
		for (const char *name : names)
		{
			HeapTuple column = SearchSysCacheCopyAttName(capture.source, name);

			if (!HeapTupleIsValid(column) || !is_stored((Form_pg_attribute) GETSTRUCT(column)))
				ereport(ERROR, (errcode(ERRCODE_UNDEFINED_COLUMN),
								errmsg("table \"%s\" has no stored column \"%s\"", get_rel_name(capture.source),
									   excerpt(name)),
								errhint("Give its exact name, without double quotes.")));
		}
}

/* The capture that the arguments ask for. Sets *is_changed if it is not stored like that. */
Capture
wanted_capture(FunctionCallInfo fcinfo, Name queue, bool *is_changed)
{
	const Oid source = source_argument(fcinfo);
	Capture stored = {.source = source,
					  .trigger_name = trigger_name_for(queue),
					  .queue = name_to_cstring(queue),
					  .tenant = *setting_tenant(),
					  .partition_by = primary_key_of(source),
					  .partitions = default_partitions};
	const bool exists = capture_find(source, queue, &stored);
	Capture wanted = stored;

	/* it also fires where session_replication_role is replica, to warn */
	wanted.firing = TRIGGER_FIRES_ALWAYS;
	capture_read_options(&wanted, json_field_jsonb(fcinfo->args[2]));
	check_columns(wanted);
	capture_check_table(wanted).raise_if_any(wanted);
	capture_check_sender(wanted).raise_if_any(wanted);
	if (!exists)
		capture_check_partitions(wanted, source);
	if (exists && (wanted.partitions != stored.partitions ||
				   !std::ranges::equal(wanted.partition_by, stored.partition_by,
									   [](const char *a, const char *b) { return strcmp(a, b) == 0; })))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot change \"partitions\" or \"partition_by\" of a capture"),
				 errdetail("New events of a row could overtake its earlier ones."),
				 errhint("Let the consumers catch up, then drop the capture and declare it in one transaction.")));
	*is_changed = !exists || strcmp(capture_options_text(wanted), capture_options_text(stored)) != 0 ||
				  stored.firing != wanted.firing || !capture_is_enabled(stored);
	return wanted;
}

const char *
problem_of(const Capture &capture)
{
	QueueRow queue;

	for (const auto check : {capture_check_table, capture_check_sender})
		if (const char *message = check(capture).message)
			return message;
	if (queue_find(&capture.tenant, name_from_cstring(capture.queue), &queue) && queue.kind != QueueKind::log)
		return "its queue is a work queue";
	return capture_is_enabled(capture) ? nullptr : capture_is_disabled;
}

/* Without the locks, a table that is being altered or dropped would look broken. */
void
list_capture(FunctionCallInfo fcinfo, const Capture &found)
{
	const ListCell *cell;

	LockRelationOid(found.source, AccessShareLock);

	const Capture capture = capture_of_trigger(found.trigger);
	const List *tables = OidIsValid(capture.trigger) ? find_all_inheritors(found.source, AccessShareLock, nullptr)
													 : list_make1_oid(found.source);

	if (OidIsValid(capture.trigger))
		put_row(fcinfo, {(int64) capture.source, capture.queue, datum_cell(jsonb_parse(capture_options_text(capture))),
						 problem_of(capture)});
	foreach (cell, tables)
		UnlockRelationOid(lfirst_oid(cell), AccessShareLock);
}

} // namespace

QUEEN_FUNCTION(queen_declare_capture)
QUEEN_FUNCTION(queen_drop_capture)
QUEEN_FUNCTION(queen_list_captures)

/* queen.declare_capture(source, queue, options) returns boolean */
Datum
queen_declare_capture(PG_FUNCTION_ARGS)
{
	guard_write("queen.declare_capture()");

	const Name queue = name_argument(fcinfo, 1, "queue");
	bool is_changed;

	check_queue_right(fcinfo, Right::producer, queue, nullptr);

	Capture capture = wanted_capture(fcinfo, queue, &is_changed);

	/* a call that changes nothing does not wait for the table's writers */
	if (is_changed)
	{
		LockRelationOid(capture.source, ShareRowExclusiveLock);
		capture = wanted_capture(fcinfo, queue, &is_changed);
	}
	if (is_changed)
	{
		capture_store(capture);
		capture_settle_truncate_triggers(capture.source);
	}
	capture_create_queue(capture);
	if (is_changed)
		capture_note_key(capture);
	PG_RETURN_BOOL(is_changed);
}

/* queen.drop_capture(source, queue, options) returns boolean. An owner that has lost the queue may still call it. */
Datum
queen_drop_capture(PG_FUNCTION_ARGS)
{
	guard_write("queen.drop_capture()");
	check_no_options(fcinfo);

	const Name queue = name_argument(fcinfo, 1, "queue");
	const Oid source = source_argument(fcinfo);
	Capture capture;

	if (!capture_find(source, queue, &capture))
		PG_RETURN_BOOL(false);
	LockRelationOid(source, AccessExclusiveLock);
	if (!capture_find(source, queue, &capture))
		PG_RETURN_BOOL(false);

	const ObjectAddress trigger = {TriggerRelationId, capture.trigger, 0};

	performDeletion(&trigger, DROP_RESTRICT, 0);
	capture_settle_truncate_triggers(source);
	PG_RETURN_BOOL(true);
}

/* queen.list_captures(options) returns setof (source, queue, options, problem) */
Datum
queen_list_captures(PG_FUNCTION_ARGS)
{
	check_no_options(fcinfo);
	InitMaterializedSRF(fcinfo, 0);
	for (const Capture &capture : captures_all())
		if (memcmp(&capture.tenant, setting_tenant(), UUID_LEN) == 0 &&
			may_use_queue(fcinfo, Right::producer, name_from_cstring(capture.queue)))
			list_capture(fcinfo, capture);
	return (Datum) 0;
}

} // namespace queen
