/*
 * obstacles.cpp: see obstacles.h.
 *
 * Raises. No locks, except on the table while its condition is parsed. Runs in backends and in the keeper.
 */
#include "capture/obstacles.h"

#include "capture/condition.h"
#include "capture/keys.h"
#include "server/calls/uuids.h"
#include "server/catalog_version.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

void
CaptureObstacle::raise_if_any(const Capture &capture) const
{
	if (message != nullptr)
		ereport(ERROR, (errcode(sqlstate),
						errmsg("cannot capture table \"%s\" into queue \"%s\": %s", get_rel_name(capture.source),
							   capture.queue, message),
						errhint("%s%s", hint,
								OidIsValid(capture.trigger) ? " To end the capture, call queen.drop_capture()." : "")));
}

CaptureObstacle
capture_lacks_key(const Capture &capture)
{
	if (capture.key.count > 0)
		return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
				"it has no suitable unique index on the columns of option \"key\"",
				"They must be NOT NULL, and the index neither partial, descending nor DEFERRABLE."};
	return {
		ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "it has no suitable primary key",
		"It needs one that is neither DEFERRABLE nor WITHOUT OVERLAPS, or option \"key\" with the NOT NULL columns of "
		"a unique index. Replace a key in a single ALTER TABLE."};
}

CaptureObstacle
capture_check_table(const Capture &capture)
{
	const char kind = get_rel_relkind(capture.source);

	if (kind != RELKIND_RELATION && kind != RELKIND_PARTITIONED_TABLE)
		return {ERRCODE_WRONG_OBJECT_TYPE, "it is not an ordinary or partitioned table",
				"Capture the tables that hold its rows."};
	if (get_rel_namespace(capture.source) == get_namespace_oid("queen", false) || IsCatalogRelationOid(capture.source))
		return {ERRCODE_WRONG_OBJECT_TYPE, "it is written without triggers", "Capture a table of your own."};
	if (OidIsValid(get_extension_oid("queen_cluster", true)))
		return {ERRCODE_FEATURE_NOT_SUPPORTED, "a proxy or node of a cluster cannot have captures",
				"Events commit with their rows, so keep the table and its queue in a database without queen_cluster."};
	/* ALTER TYPE would change its columns past our checks */
	if (OidIsValid(GetSysCacheOid1(RELOID, Anum_pg_class_reloftype, ObjectIdGetDatum(capture.source))))
		return {ERRCODE_FEATURE_NOT_SUPPORTED, "it is a typed table", "Use ALTER TABLE ... NOT OF."};
	if (kind == RELKIND_RELATION && find_inheritance_children(capture.source, NoLock) != NIL)
		return {ERRCODE_FEATURE_NOT_SUPPORTED, "other tables inherit from it", "Use declarative partitioning."};
	/* no lock keeps a partition of a partition from being dropped */
	for (const Oid leaf : leaves_of(capture.source))
		if (SearchSysCacheExists1(RELOID, ObjectIdGetDatum(leaf)) &&
			get_rel_persistence(leaf) != RELPERSISTENCE_PERMANENT)
			return {ERRCODE_FEATURE_NOT_SUPPORTED, psprintf("\"%s\" is temporary or unlogged", get_rel_name(leaf)),
					"Use a logged table, whose rows cannot vanish without an event."};
	if (!OidIsValid(key_index_of(capture)))
		return capture_lacks_key(capture);
	for (const char *column : capture.partition_by)
		if (get_attnum(capture.source, column) <= 0)
			return {ERRCODE_UNDEFINED_COLUMN, psprintf("column \"%s\" does not exist", column),
					"It chooses the partition of each event (option \"partition_by\")."};
		else if (capture.partitions > 1 && has_several_spellings(capture.source, column))
			return {
				ERRCODE_FEATURE_NOT_SUPPORTED,
				psprintf("equal values of column \"%s\" may be spelled differently", column),
				"Their events could overtake each other. Leave it out of \"partition_by\", or set \"partitions\" to 1."};
	if (const char *error = condition_error(capture))
		return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, error,
				"Declare the capture with another option \"where\" first."};
	return {};
}

CaptureObstacle
capture_check_sender(const Capture &capture)
{
	const Oid owner = table_owner(capture.source);
	const auto name = [&] { return GetUserNameFromId(owner, false); };

	if (!role_may_call(owner, "push", Right::producer, name_from_cstring(capture.queue)))
		return {ERRCODE_INSUFFICIENT_PRIVILEGE, psprintf("its owner \"%s\" is not a producer of that queue", name()),
				psprintf("Call queen.grant_producer(%s, %s).", quote_literal_cstr(name()),
						 quote_literal_cstr(capture.queue))};
	if (!role_has_tenant(owner, &capture.tenant))
		return {ERRCODE_INSUFFICIENT_PRIVILEGE,
				psprintf("its owner \"%s\" may not use the queues of tenant %s", name(), uuid_text(&capture.tenant)),
				"Set queen.tenant for that role with ALTER ROLE."};
	/* other sessions would alter tables, and create our triggers, without the hooks of table_changes.cpp */
	if (!setting_preloaded())
		return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "queen is not preloaded",
				"Add it to shared_preload_libraries."};
	return {};
}

CaptureObstacle
capture_check_triggers(const Capture &capture)
{
	if (capture_is_enabled(capture))
		return {};
	return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "one of its triggers is disabled or missing",
			"Call queen.declare_capture() again."};
}

CaptureObstacle
capture_check_name(const Capture &capture)
{
	const auto is_alike = [&](const Capture &other) { return other.is_into(&capture.tenant, capture.queue); };

	for (const Oid table : tables_with_former_names(capture))
		if (std::ranges::none_of(captures_of(table), is_alike))
			return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
					psprintf("another table has taken its former name %s", table_name(table)),
					"If that replaces it, move the capture there and call queen.rebuild(). Otherwise call "
					"queen.declare_capture() again."};
	return {};
}

CaptureObstacle
capture_check_catalog(const Capture &capture)
{
	if (tables_await_update() && (capture.where != nullptr || capture.actor != nullptr ||
								  capture.key.count + capture.renamed.count + capture.former_names.count > 0))
		return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE, "the extension is too old to record this",
				older_catalog_hint};
	return {};
}

LocalArray<Oid>
tables_with_former_names(const Capture &capture)
{
	const Names &names = capture.former_names;
	LocalArray<Oid> tables = {};

	for (int i = 0; i < names.count; i += 2)
		if (const Oid table = get_relname_relid(names.items[i + 1], get_namespace_oid(names.items[i], true));
			table != capture.source &&
			(get_rel_relkind(table) == RELKIND_RELATION || get_rel_relkind(table) == RELKIND_PARTITIONED_TABLE))
			tables.append(table);
	return tables;
}

CaptureObstacle
capture_check(const Capture &capture)
{
	QueueRow queue;

	for (const auto check : {capture_check_table, capture_check_sender, capture_check_triggers, capture_check_name})
		if (const CaptureObstacle obstacle = check(capture); obstacle.message != nullptr)
			return obstacle;
	/* ENABLE TRIGGER did that in version 1.4 */
	if (capture.firing != TRIGGER_FIRES_ALWAYS)
		return {ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
				"it would not notice writes while session_replication_role is replica",
				"Call queen.declare_capture() again."};
	if (queue_find(&capture.tenant, name_from_cstring(capture.queue), &queue) && queue.kind != QueueKind::log)
		return {ERRCODE_WRONG_OBJECT_TYPE, "its queue is a work queue", "Drop that queue."};
	return {};
}

void
capture_check_partitions(const Capture &capture, Oid table)
{
	for (const Capture &other : captures_affected(table))
		if (other.source != capture.source && other.is_into(&capture.tenant, capture.queue))
			CaptureObstacle{
				ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE,
				psprintf("partition \"%s\" has a capture of its own into that queue", get_rel_name(other.source)),
				"Let the consumers catch up, then drop that capture in the same transaction."}
				.raise_if_any(capture);
}

void
capture_note_key(const Capture &capture)
{
	for (const char *name : capture.partition_by)
		if (!names_have(key_of(capture), name))
			ereport(
				NOTICE,
				(errmsg("column \"%s\" counts as a part of the key of events", name),
				 errdetail("A change of it is sent as a deletion and an insertion, which may arrive in either order."),
				 errhint("Include it in the primary key of a consumer's copy.")));
}

} // namespace queen
