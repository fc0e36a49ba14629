/*
 * shape.cpp: see shape.h.
 *
 * Raises. Locks: the table against writes, if its trigger or one of its types changes. Runs in backends.
 */
#include "capture/shape.h"

#include "capture/keys.h"
#include "capture/resend.h"
#include "capture/sender.h"
#include "server/catalog_scan.h"

namespace queen
{

namespace
{

uint64
hash_of_name(const char *name, uint64 seed)
{
	return hash_bytes_extended((const unsigned char *) name, (int) strlen(name), seed);
}

uint64
structure_of(Oid type)
{
	uint64 hash = 0;

	if (type < FirstNormalObjectId)
		return hash;

	CatCList *labels = SearchSysCacheList1(ENUMTYPOIDNAME, ObjectIdGetDatum(type));

	for (int i = 0; i < labels->n_members; i++)
	{
		const auto label = (Form_pg_enum) GETSTRUCT(&labels->members[i]->tuple);

		hash += hash_of_name(NameStr(label->enumlabel), label->oid);
	}
	ReleaseSysCacheList(labels);
	each_part_of_type(type, [&](Oid part, const char *field) {
		hash = hash_of_name(field != nullptr ? field : "", hash + structure_of(part) + 1);
	});
	return hash;
}

void
add_tables_using(Oid type, List **tables)
{
	const auto add = [&](HeapTuple tuple, TupleDesc) {
		const auto row = (Form_pg_depend) GETSTRUCT(tuple);

		if (row->classid == TypeRelationId && row->objid != type)
			add_tables_using(row->objid, tables);
		else if (row->classid == RelationRelationId && row->objsubid > 0 && !list_member_oid(*tables, row->objid))
		{
			*tables = lappend_oid(*tables, row->objid);
			if (const Oid of_rows = get_rel_type_id(row->objid); OidIsValid(of_rows))
				add_tables_using(of_rows, tables);
		}
	};

	check_stack_depth();
	catalog_each(DependRelationId, DependReferenceIndexId,
				 {{Anum_pg_depend_refclassid, TypeRelationId}, {Anum_pg_depend_refobjid, type}}, add);
}

/* Does each value of the old type have the same JSON in the new one? */
bool
keeps_values(const ColumnShape &old, const ColumnShape &now)
{
	const auto scale = [](int32 modifier) { return (modifier - VARHDRSZ) & 0xffff; };

	if (is_text_type(old.type) && is_text_type(now.type))
		return now.modifier < 0 || (old.modifier >= 0 && now.modifier >= old.modifier);
	if (old.type != now.type)
		return is_integer_type(old.type) && is_integer_type(now.type);
	return now.modifier < 0 || now.modifier == old.modifier ||
		   (now.type == NUMERICOID && old.modifier >= 0 && scale(old.modifier) == scale(now.modifier));
}

void
follow_column_name(Capture *capture, const char *old_name, const char *name, bool is_sent)
{
	/* the old name stays, since a migration may give it to the column that replaces this one */
	if (names_have(capture->columns, old_name) && !names_have(capture->columns, name))
		capture->columns.append(name);
	for (const Names &names : {capture->key, capture->partition_by})
		std::ranges::replace_if(
			names, [&](const char *other) { return strcmp(other, old_name) == 0; }, name);
	for (ColumnAlias &alias : capture->renamed)
		if (strcmp(alias.name, old_name) == 0)
			alias.name = name;
	if (is_sent)
		capture->renamed.append({old_name, name});
}

void
follow_table_name(Capture *capture, const char *schema, const char *table)
{
	Names &names = capture->former_names;

	for (int i = 0; i < names.count; i += 2)
		if (strcmp(names.items[i], schema) == 0 && strcmp(names.items[i + 1], table) == 0)
			return;
	names.append(schema);
	names.append(table);
}

} // namespace

CaptureShape
shape_of(const Capture &capture)
{
	CaptureShape shape = {capture};
	Relation table = try_table_open(capture.source, AccessShareLock);

	if (table == nullptr)
		return shape;

	const Names key = key_of(capture);

	shape.schema = get_namespace_name(RelationGetNamespace(table));
	shape.table = pstrdup(RelationGetRelationName(table));
	for (int i = 0; i < RelationGetNumberOfAttributes(table); i++)
	{
		const auto *attribute = TupleDescAttr(RelationGetDescr(table), i);
		ColumnShape *column = shape.columns.append({});

		if (attribute->attisdropped)
			continue;
		column->name = pstrdup(NameStr(attribute->attname));
		column->modifier = attribute->atttypmod;
		column->type = getBaseTypeAndTypmod(attribute->atttypid, &column->modifier);
		column->structure = structure_of(column->type);
		column->is_sent = capture_sends(capture, key, attribute);
		column->is_key = names_have(key, column->name);
		column->chooses_partition = names_have(capture.partition_by, column->name);
		column->has_default =
			attribute->atthasdef || attribute->attidentity != '\0' || get_typdefault(attribute->atttypid) != nullptr;
	}
	table_close(table, AccessShareLock);
	return shape;
}

List *
tables_using_type(Oid type)
{
	List *tables = NIL;

	if (OidIsValid(type))
		add_tables_using(type, &tables);
	return tables;
}

void
shape_follow_names(const CaptureShape &before, Capture *capture)
{
	const char *stored = capture_options_text(*capture);
	const CaptureShape now = shape_of(*capture);
	Oid user;
	int context;

	for (int i = 0; i < Min(before.columns.count, now.columns.count); i++)
		if (const char *old_name = before.columns.items[i].name, *name = now.columns.items[i].name;
			old_name != nullptr && name != nullptr && strcmp(old_name, name) != 0)
			follow_column_name(capture, old_name, name, before.columns.items[i].is_sent);

	const auto is_column = [&](const char *name) { return get_attnum(capture->source, name) != InvalidAttrNumber; };
	LocalArray<ColumnAlias> &aliases = capture->renamed;

	aliases.count = (int) (std::remove_if(aliases.begin(), aliases.end(),
										  [&](const ColumnAlias &alias) {
											  return is_column(alias.old_name) || !is_column(alias.name);
										  }) -
						   aliases.begin());
	if (!is_same_text(before.schema, now.schema) || !is_same_text(before.table, now.table))
	{
		follow_table_name(capture, before.schema, before.table);
		gap_note_succession(*capture, false);
	}
	if (before.condition != nullptr && is_same_text(capture->where, before.capture.where) &&
		!is_same_text(condition_print(capture->source, before.condition), before.condition_text))
		capture->where = condition_print(capture->source, before.condition);
	if (strcmp(capture_options_text(*capture), stored) == 0)
		return;
	capture_check_catalog(*capture).raise_if_any(*capture);
	/* the owner of a schema or a type may have no rights on the table */
	GetUserIdAndSecContext(&user, &context);
	SetUserIdAndSecContext(BOOTSTRAP_SUPERUSERID, context | SECURITY_LOCAL_USERID_CHANGE);
	capture_store(*capture);
	SetUserIdAndSecContext(user, context);
}

void
shape_follow_values(const CaptureShape &before, const Capture &capture, const Names &computed, int64 wait_until)
{
	const CaptureShape after = shape_of(capture);
	bool has_new_values = !is_same_text(before.capture.where, capture.where) && before.condition == nullptr;
	bool has_new_structure = false;
	bool has_lost_key = false;

	for (int i = 0; i < after.columns.count; i++)
	{
		const ColumnShape &now = after.columns.items[i];

		if (i >= before.columns.count)
		{
			/* under the former name of another column, it replaces that one's values with nulls */
			has_new_values |=
				now.is_sent && (now.has_default || names_have(computed, now.name) ||
								std::ranges::any_of(before.capture.renamed, [&](const ColumnAlias &alias) {
									return strcmp(alias.old_name, now.name) == 0;
								}));
			continue;
		}

		const ColumnShape &old = before.columns.items[i];
		const bool differs_within = before.uses_changed_type && now.is_sent && old.structure != now.structure;

		if (differs_within && (now.is_key || now.chooses_partition))
			key_changes.raise_if_any(capture);
		has_new_structure |= differs_within;
		has_lost_key |= old.is_key && !now.is_key;
		has_new_values |=
			old.is_sent != now.is_sent || (now.is_sent && (strcmp(old.name, now.name) != 0 || !keeps_values(old, now) ||
														   names_have(computed, now.name)));
	}
	if (has_new_structure)
	{
		/* ALTER TYPE locks no table, and a copy that shares the type cannot read older events after the commit */
		capture_lock_senders(capture);
		capture_await_groups(capture, wait_until);
	}
	if (has_lost_key)
		gap_note(capture, psprintf("the key of table %s was replaced", table_name(capture.source)));
	if (has_new_values || has_new_structure)
		resend_request(capture);
}

} // namespace queen
