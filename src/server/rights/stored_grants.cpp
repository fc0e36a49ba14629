/*
 * stored_grants.cpp: reading the grants of limited roles from the catalog. See stored_grants.h.
 *
 * Raises. Locks: AccessShareLock on queen.queue_grants and pg_proc. Runs in backends.
 */
#include "server/rights/stored_grants.h"

#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/tables/index_scan.h"

namespace queen
{

namespace
{

/* Columns of queen.queue_grants, from 0. */
enum GrantColumn : int
{
	col_role,
	col_role_id,
	col_written_in,
	col_right_of,
	col_queue,
	col_is_prefix,
	col_consumer_group,
};

void
sort_roles(RoleSet *set)
{
	if (set->sorted.count > 1)
		qsort(set->sorted.items, (size_t) set->sorted.count, sizeof(Oid), oid_cmp);
}

/* Find the roles with USAGE on a type, except its owner. */
void
read_marked(Oid schema, const char *name, RoleSet *marked)
{
	HeapTuple row = SearchSysCache2(TYPENAMENSP, CStringGetDatum(name), ObjectIdGetDatum(schema));

	if (!HeapTupleIsValid(row))
		return;

	bool is_null;
	const Datum value = SysCacheGetAttr(TYPENAMENSP, row, Anum_pg_type_typacl, &is_null);
	const Acl *acl = is_null ? nullptr : DatumGetAclP(value);

	for (int i = 0; acl != nullptr && i < ACL_NUM(acl); i++)
	{
		const Oid grantee = ACL_DAT(acl)[i].ai_grantee;

		if (grantee != ((Form_pg_type) GETSTRUCT(row))->typowner && grantee != ACL_ID_PUBLIC)
			marked->sorted.append(grantee);
	}
	ReleaseSysCache(row);
	sort_roles(marked);
}

/* Rows come only from dumps of 1.1, where oids mean nothing. A name counts if the dump has marked its role as limited. */
void
read_rows(Oid schema, const RoleSet *limited, LocalArray<StoredGrant> *rows)
{
	Relation table = try_table_open(get_relname_relid("queue_grants", schema), AccessShareLock);

	/* the extension was dropped meanwhile: the caller will find out */
	if (table == nullptr)
		return;
	relation_each(table, nullptr, [&](TupleTableSlot *slot) {
		const auto name = [&](int column) { return name_from_cstring(TextDatumGetCString(slot->tts_values[column])); };
		Oid role;

		slot_getallattrs(slot);
		role = get_role_oid(name(col_role).data, true);
		if (limited->has(role))
			rows->append({role, name(col_right_of).data, DatumGetBool(slot->tts_values[col_is_prefix]), name(col_queue),
						  name(col_consumer_group)});
	});
	table_close(table, AccessShareLock);
}

/* The body of such a function is a comment that holds a JSON array. */
void
read_list(HeapTuple row, TupleDesc columns, LocalArray<GrantList> *lists)
{
	bool is_null;
	const char *body = TextDatumGetCString(heap_getattr(row, Anum_pg_proc_prosrc, columns, &is_null));
	const Datum value = heap_getattr(row, Anum_pg_proc_proacl, columns, &is_null);
	const Acl *acl = is_null || strncmp(body, "-- [", 4) != 0 ? nullptr : DatumGetAclP(value);

	for (int i = 0; acl != nullptr && i < ACL_NUM(acl); i++)
		/* a member of pg_read_all_data can reach the function, and grant it to others */
		if (ACLITEM_GET_GOPTIONS(ACL_DAT(acl)[i]) != 0 &&
			ACL_DAT(acl)[i].ai_grantor == ((Form_pg_proc) GETSTRUCT(row))->proowner)
			lists->append({ACL_DAT(acl)[i].ai_grantee, body + 3});
}

/* No index of pg_proc leads with the schema, so go by the beginning of their names. */
void
read_lists(Oid schema, LocalArray<GrantList> *lists)
{
	Relation functions = table_open(ProcedureRelationId, AccessShareLock);
	NameData bounds[2];
	ScanKeyData keys[3];
	SysScanDesc scan;

	namestrcpy(&bounds[0], "grants_");
	namestrcpy(&bounds[1], "grants_z");
	ScanKeyInit(&keys[0], Anum_pg_proc_proname, BTGreaterStrategyNumber, F_NAMEGT, NameGetDatum(&bounds[0]));
	ScanKeyInit(&keys[1], Anum_pg_proc_proname, BTLessStrategyNumber, F_NAMELT, NameGetDatum(&bounds[1]));
	ScanKeyInit(&keys[2], Anum_pg_proc_pronamespace, BTEqualStrategyNumber, F_OIDEQ, ObjectIdGetDatum(schema));
	scan = systable_beginscan(functions, ProcedureNameArgsNspIndexId, true, nullptr, 3, keys);
	while (HeapTuple row = systable_getnext(scan))
		read_list(row, RelationGetDescr(functions), lists);
	systable_endscan(scan);
	table_close(functions, AccessShareLock);
}

/* Empty if the grant has no such field. */
Name
field(Jsonb *grant, const char *key)
{
	const char *value = jsonb_cstring(grant, key);

	return name_from_cstring(value != nullptr ? value : "");
}

} // namespace

StoredGrants
stored_grants_read()
{
	const Oid schema = get_namespace_oid("queen", true);
	StoredGrants stored = {};

	read_marked(schema, "queue_grant", &stored.limited);
	read_marked(schema, "own_statistics", &stored.own_statistics);
	read_rows(schema, &stored.limited, &stored.rows);
	read_lists(get_namespace_oid("queen_roles", true), &stored.lists);
	for (const GrantList &list : stored.lists)
		stored.limited.sorted.append(list.role);
	sort_roles(&stored.limited);
	return stored;
}

void
grant_list_parse(const GrantList &list, LocalArray<StoredGrant> *grants)
{
	for (Jsonb *grant : json_array_read(DatumGetJsonbP(jsonb_parse(list.json)), "grants"))
	{
		if (!JB_ROOT_IS_OBJECT(grant))
			continue;

		const Name queue = field(grant, "queue");

		grants->append({list.role, field(grant, "right_of").data, queue.size == 0,
						queue.size == 0 ? field(grant, "queue_prefix") : queue, field(grant, "consumer_group")});
	}
}

} // namespace queen
