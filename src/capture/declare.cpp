/*
 * declare.cpp: queen.declare_capture and drop_capture.
 *
 * Raises. Locks: the table, as CREATE TRIGGER and DROP TRIGGER do, if something changes; then the names of a new queue.
 * Runs in backends.
 */

#include "capture/keys.h"
#include "capture/resend.h"
#include "capture/sender.h"
#include "capture/shape.h"
#include "core/key_hash.h"
#include "queue/queues.h"
#include "server/calls/json_fields.h"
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
	Names renamed = {};

	for (const ColumnAlias &alias : capture.renamed)
	{
		if (has_stored_column(capture.source, alias.old_name))
			raise_invalid(
				errmsg("table \"%s\" still has a column \"%s\"", get_rel_name(capture.source), alias.old_name),
				errhint("Leave it out of option \"renamed\"."));
		renamed.append(alias.name);
	}
	for (const Names &names : {capture.columns, capture.key, capture.partition_by, renamed})
		for (const char *name : names)
			if (!has_stored_column(capture.source, name))
				ereport(ERROR, (errcode(ERRCODE_UNDEFINED_COLUMN),
								errmsg("table \"%s\" has no stored column \"%s\"", get_rel_name(capture.source),
									   excerpt(name)),
								errhint("Give its exact name, without double quotes.")));
}

void
check_actor(const char *name)
{
	if (name != nullptr && ((GetConfigOptionFlags(name, true) & GUC_SUPERUSER_ONLY) != 0 ||
							(strchr(name, '.') == nullptr && GetConfigOption(name, true, false) == nullptr)))
		raise_invalid(errmsg("invalid value for option \"actor\": \"%s\"", excerpt(name)),
					  errhint("Name a setting that each role may read, such as \"app.user_id\"."));
}

/* A call of declare_capture. */
struct Declaration
{
	Capture stored; /* its trigger is invalid if there is none */
	Capture wanted;
	bool is_changed;
};

Declaration
read_declaration(FunctionCallInfo fcinfo, Name queue)
{
	const Oid source = source_argument(fcinfo);
	Capture stored = {.source = source,
					  .trigger_name = trigger_name_for(queue),
					  .queue = name_to_cstring(queue),
					  .tenant = *setting_tenant(),
					  .partitions = default_partitions};
	const bool exists = capture_find(source, queue, &stored);
	Capture wanted = stored;

	/* it also fires where session_replication_role is replica, to note the gap */
	wanted.firing = TRIGGER_FIRES_ALWAYS;
	capture_read_options(&wanted, json_field_jsonb(fcinfo->args[2]));
	if (key_of(wanted).count == 0)
		wanted.key = stored.key.count > 0 ? stored.key : key_to_stand_in(source);
	if (wanted.partition_by.count == 0)
		wanted.partition_by = key_of(wanted);
	check_columns(wanted);
	check_actor(wanted.actor);

	const char *where = std::exchange(wanted.where, nullptr);

	capture_check_table(wanted).raise_if_any(wanted);
	capture_check_sender(wanted).raise_if_any(wanted);
	/* a stored condition means the same under any settings */
	wanted.where = where == nullptr || is_same_text(where, stored.where) ? where : condition_as_stored(source, where);
	capture_check_table(wanted).raise_if_any(wanted);
	capture_check_catalog(wanted).raise_if_any(wanted);
	if (!exists)
		capture_check_partitions(wanted, source);
	if (exists && (wanted.partitions != stored.partitions ||
				   !std::ranges::equal(wanted.partition_by, stored.partition_by, is_same_text)))
		raise_wrong_state(
			errmsg("cannot change \"partitions\" or \"partition_by\" of a capture"),
			errdetail("New events of a row could overtake its earlier ones."),
			errhint("Let the consumers catch up, then drop the capture and declare it in one transaction."));
	return {stored, wanted,
			!exists || strcmp(capture_options_text(wanted), capture_listed_options(stored)) != 0 ||
				stored.former_names.count > 0 || stored.firing != wanted.firing || !capture_is_enabled(stored)};
}

void
delete_rows_that_leave(const Capture &stored, const Capture &wanted)
{
	if (wanted.where == nullptr || is_same_text(wanted.where, stored.where) || !wanted.has("update"))
		return;
	for (const Oid leaf : leaves_of(wanted.source))
	{
		Relation rows = table_open(leaf, NoLock);
		RowFilter earlier;
		Sender sender;

		sender.open_for_changes(wanted, rows);
		earlier.open(stored, rows);
		each_row(rows, [&](TupleTableSlot *row) {
			if (!sender.filter.passes(row) && earlier.passes(row))
				sender.send('d', row, nullptr);
		});
		table_close(rows, NoLock);
	}
}

/* What other options, and the repair of its triggers, mean for the copies. */
void
follow_declaration(const Capture &stored, const Capture &wanted)
{
	const char *table = table_name(stored.source);

	capture_lock_senders(stored);
	if (!capture_is_enabled(stored))
		(void) gap_note(stored, psprintf("a trigger of table %s was disabled", table));
	if (std::ranges::any_of(std::array{"insert", "update", "delete", "truncate"},
							[&](const char *operation) { return wanted.has(operation) && !stored.has(operation); }))
		(void) gap_note(stored, psprintf("the capture of table %s had fewer operations", table));
	delete_rows_that_leave(stored, wanted);
	shape_follow_values(shape_of(stored), wanted, {}, 0);
}

} // namespace

/* queen.declare_capture(source, queue, options) returns boolean */
SQL_FUNCTION(queen_declare_capture)
{
	guard_write("queen.declare_capture()");

	const Name queue = name_argument(fcinfo, 1, "queue");
	QueueRow row;

	check_queue_right(fcinfo, Right::producer, queue, nullptr);

	Declaration declaration = read_declaration(fcinfo, queue);
	const auto &[stored, wanted, is_changed] = declaration;

	/* a call that changes nothing neither waits for the table's writers, nor creates a partition that they need */
	if (is_changed)
	{
		if (OidIsValid(stored.trigger))
			capture_lock_senders(stored);
		LockRelationOid(wanted.source, ShareRowExclusiveLock);
		declaration = read_declaration(fcinfo, queue);
	}
	if (!OidIsValid(stored.trigger) || !queue_find(setting_tenant(), queue, &row) || row.kind != QueueKind::log)
		capture_create_queue(wanted);
	if (!is_changed)
		PG_RETURN_BOOL(false);
	if (OidIsValid(stored.trigger))
		follow_declaration(stored, wanted);
	capture_store(wanted);
	if (!OidIsValid(stored.trigger))
		gap_note_succession(wanted, true);
	capture_settle_truncate_triggers(wanted.source);
	capture_note_key(wanted);
	PG_RETURN_BOOL(true);
}

/* queen.drop_capture(source, queue, options) returns boolean. An owner that has lost the queue may still call it. */
SQL_FUNCTION(queen_drop_capture)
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

	if (capture_check_name(capture).message != nullptr)
		(void) gap_note(capture, psprintf("table %s was replaced by another", table_name(source)));
	else
		gap_note_end(capture);
	performDeletion(&trigger, DROP_RESTRICT, 0);
	capture_settle_truncate_triggers(source);
	PG_RETURN_BOOL(true);
}

} // namespace queen
