/*
 * change.cpp: see change.h.
 *
 * Raises. Locks: those of shape.cpp; all of a table whose keys it adds up. Runs in backends.
 */
#include "capture/change.h"

#include "capture/notes.h"
#include "capture/sender.h"

namespace queen
{

namespace
{

/* Writers wait so long at most for the consumers of a type that changes. */
constexpr int64 max_wait_for_groups = 2 * USECS_PER_SEC;

/* In the middle of a cascade, the table's key may be gone already. */
void
watch_capture(Change *change, const Capture &capture, bool by_type, bool is_cascade = false)
{
	for (CaptureShape &shape : change->shapes)
		if (shape.capture.trigger == capture.trigger)
		{
			shape.uses_changed_type |= by_type;
			return;
		}

	CaptureShape shape = shape_of(capture);

	if (shape.columns.count == 0)
		return;
	shape.uses_changed_type = by_type;
	shape.is_sound = is_cascade || capture_check_table(capture).message == nullptr;
	if (change->renames && capture.where != nullptr && condition_error(capture) == nullptr)
	{
		shape.condition = condition_parse(capture, capture.source);
		shape.condition_text = condition_print(capture.source, shape.condition);
	}
	change->shapes.append(shape);
}

} // namespace

void
check_captures(const LocalArray<Capture> &captures)
{
	for (const Capture &capture : captures)
		capture_check_table(capture).raise_if_any(capture);
}

void
watch_users_of_type(Change *change, Oid type, bool is_cascade)
{
	const ListCell *cell;

	foreach (cell, tables_using_type(type))
		for (const Capture &capture : captures_of(lfirst_oid(cell)))
			watch_capture(change, capture, true, is_cascade);
}

void
lock_users_of_row_type(Oid table)
{
	const ListCell *cell;

	foreach (cell, tables_using_type(get_rel_type_id(table)))
		for (const Capture &capture : captures_of(lfirst_oid(cell)))
			if (has_privs_of_role(GetUserId(), table_owner(table)))
				capture_lock_senders(capture);
}

void
watch_table(Change *change, Oid table)
{
	for (const Capture &capture : captures_affected(table))
		watch_capture(change, capture, false);
	watch_users_of_type(change, get_rel_type_id(table));
}

void
watch_names(Change *change, const char *schema)
{
	for (const Capture &capture : captures_all())
		if (capture.where != nullptr || is_same_text(schema, get_namespace_name(get_rel_namespace(capture.source))))
			watch_capture(change, capture, false);
}

void
watch_dropped(Change *change, Oid class_id, Oid object)
{
	MemoryContext caller = MemoryContextSwitchTo(change->memory);

	if (class_id == RelationRelationId)
	{
		for (const Capture &capture : captures_of(object))
			if (capture.source == object)
				watch_capture(change, capture, false, true);
		watch_users_of_type(change, get_rel_type_id(object), true);
	}
	else if (class_id == TriggerRelationId)
		if (const Capture capture = capture_of_trigger(object);
			capture.trigger == object ||
			(OidIsValid(capture.trigger) && capture.has("truncate") &&
			 get_rel_relkind(capture.table) == RELKIND_RELATION && !list_member_oid(change->emptied, capture.table)))
			change->ended.append({capture, table_name(capture.table)});
	MemoryContextSwitchTo(caller);
}

uint64
sum_of_keys(Capture capture)
{
	capture.renamed = {};

	const int level = output_settings_fix();
	uint64 sum = 0;

	for (const Oid leaf : leaves_of(capture.source, AccessExclusiveLock))
	{
		Relation table = table_open(leaf, AccessExclusiveLock);
		RowFormat format;
		RowFilter filter;

		format.open(capture, table);
		filter.open(capture, table);
		each_row(table, [&](TupleTableSlot *row) { sum += filter.passes(row) ? row_key_hash(format.key, row) : 0; });
		table_close(table, NoLock);
	}
	output_settings_restore(level);
	return sum;
}

void
follow_change(const Change &change)
{
	const int64 wait_until = monotonic_now() + max_wait_for_groups;

	for (const CaptureShape &shape : change.shapes)
	{
		LockRelationOid(shape.capture.source, AccessShareLock);

		Capture capture = capture_of_trigger(shape.capture.trigger);

		if (!OidIsValid(capture.trigger))
			continue;
		shape_follow_names(shape, &capture);
		if (shape.is_sound)
			capture_check_table(capture).raise_if_any(capture);
		for (const KeySum &keys : change.keys)
			if (keys.capture.trigger == capture.trigger && sum_of_keys(capture) != keys.sum)
				key_changes.raise_if_any(capture);
		shape_follow_values(shape, capture, change.computed, wait_until);
	}
	for (const auto &[capture, table] : change.ended)
	{
		const bool is_dropped = get_rel_name(capture.table) == nullptr;

		/* a partition also loses its trigger when it is detached, or with its table */
		if (capture.table == capture.source || (is_dropped && OidIsValid(capture_of_trigger(capture.trigger).trigger)))
			(void) gap_note(capture, psprintf("%stable %s was dropped", is_dropped ? "" : "a trigger of ", table));
	}
}

} // namespace queen
