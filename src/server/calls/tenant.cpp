/*
 * tenant.cpp: which tenant's queues a call may use. See settings.h.
 *
 * Raises. Locks: reads pg_db_role_setting when code runs as its owner. Runs in backends and workers.
 */
#include "server/calls/errors.h"
#include "server/calls/uuids.h"
#include "server/catalog_scan.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* A role's own tenant, remembered until the transaction ends: a trigger asks for each row. */
struct RoleTenant
{
	LocalTransactionId transaction;
	Oid role;
	bool is_set;
	pg_uuid_t tenant;
};

/* What ALTER ROLE or ALTER DATABASE has set for a database and a role, either of them 0 for all. */
bool
find_setting(Oid database, Oid role, pg_uuid_t *tenant)
{
	constexpr char prefix[] = "queen.tenant=";
	constexpr int prefix_size = sizeof(prefix) - 1;
	bool found = false;
	const auto read = [&](HeapTuple row, TupleDesc columns) {
		bool isnull;
		Datum config = heap_getattr(row, Anum_pg_db_role_setting_setconfig, columns, &isnull);
		const auto [elements, nulls, count] = isnull ? ArrayElements{} : array_elements(DatumGetArrayTypeP(config));

		for (int i = 0; i < count && !found; i++)
		{
			const char *element = TextDatumGetCString(elements[i]);

			if (pg_strncasecmp(element, prefix, prefix_size) != 0)
				continue;
			found = true;
			if (element[prefix_size] != '\0' && !parse_tenant(element + prefix_size, tenant))
				raise_invalid(errmsg("invalid value for parameter \"queen.tenant\": \"%s\"", element + prefix_size),
							  errdetail("ALTER ROLE or ALTER DATABASE has set it."));
		}
	};

	catalog_each(DbRoleSettingRelationId, DbRoleSettingDatidRolidIndexId,
				 {{Anum_pg_db_role_setting_setdatabase, database}, {Anum_pg_db_role_setting_setrole, role}}, read);
	return found;
}

const RoleTenant *
tenant_of_role(Oid role)
{
	static constinit RoleTenant last = {};
	const LocalTransactionId transaction = proc_lxid(my_proc_number());

	if (last.role != role || last.transaction != transaction)
	{
		/* a shared catalog has no fast path, so the four scans share one lock */
		LockRelationOid(DbRoleSettingRelationId, AccessShareLock);
		last.role = InvalidOid;
		last.tenant = {};
		/* as at a login, the most specific one counts */
		last.is_set = find_setting(MyDatabaseId, role, &last.tenant) || find_setting(InvalidOid, role, &last.tenant) ||
					  find_setting(MyDatabaseId, InvalidOid, &last.tenant) ||
					  find_setting(InvalidOid, InvalidOid, &last.tenant);
		UnlockRelationOid(DbRoleSettingRelationId, AccessShareLock);
		last.transaction = transaction;
		last.role = role;
	}
	return &last;
}

bool
is_default(const pg_uuid_t *tenant)
{
	constexpr pg_uuid_t none = {};

	return memcmp(tenant, &none, sizeof(none)) == 0;
}

/*
 * Code that runs as its owner (a SECURITY DEFINER function, a trigger fired by a foreign key, a materialized view, an
 * index expression) must not give that role access to the session's tenant. A role without a tenant of its own gets it
 * only if it may set queen.tenant anyway, or the session has chosen it with SET ROLE.
 */
const pg_uuid_t *
tenant_of_code(const pg_uuid_t *session, Oid role)
{
	const RoleTenant *own = tenant_of_role(role);

	if (own->is_set)
	{
		/* code of a third role may ask before the caller is done with this one's */
		pg_uuid_t *copy = (pg_uuid_t *) palloc(sizeof(pg_uuid_t));

		*copy = own->tenant;
		return copy;
	}
	if (is_default(session) || role == GetOuterUserId() ||
		pg_parameter_aclcheck("queen.tenant", role, ACL_SET) == ACLCHECK_OK)
		return session;
	ereport(ERROR, (errcode(ERRCODE_INSUFFICIENT_PRIVILEGE),
					errmsg("role \"%s\" may not use the queues of tenant %s", GetUserNameFromId(role, false),
						   uuid_text(session)),
					errdetail("This code runs with the rights of the role, in a session of that tenant."),
					errhint("Set queen.tenant for the role with ALTER ROLE, or let it serve all tenants "
							"with GRANT SET ON PARAMETER queen.tenant.")));
}

/* A superuser may set anything, which does not show that it serves several tenants. */
bool
was_granted_choice(Oid role)
{
	return !superuser_arg(role) && pg_parameter_aclcheck("queen.tenant", role, ACL_SET) == ACLCHECK_OK;
}

} // namespace

Oid
role_without_chosen_tenant()
{
	/* most sessions never set a tenant, and each of their calls asks several times */
	static constinit struct
	{
		LocalTransactionId transaction;
		Oid outer, session, granted;
	} last = {};

	if (session_names_tenant())
		return InvalidOid;

	const LocalTransactionId transaction = proc_lxid(my_proc_number());
	const Oid outer = GetOuterUserId();
	const Oid session = GetSessionUserId();

	if (last.transaction != transaction || last.outer != outer || last.session != session)
		last = {transaction, outer, session,
				was_granted_choice(outer)						  ? outer
				: session != outer && was_granted_choice(session) ? session
																  : InvalidOid};
	return last.granted;
}

bool
role_has_tenant(Oid role, const pg_uuid_t *tenant)
{
	return pg_parameter_aclcheck("queen.tenant", role, ACL_SET) == ACLCHECK_OK ||
		   memcmp(&tenant_of_role(role)->tenant, tenant, UUID_LEN) == 0;
}

const pg_uuid_t *
setting_tenant(bool required)
{
	const pg_uuid_t *const session = session_tenant();
	const pg_uuid_t *tenant = session;
	const Oid role = GetUserId();

	/* SET ROLE keeps the session's tenant, since RESET ROLE could undo it; code that runs as its owner cannot */
	if (role != GetOuterUserId() ||
		((InLocalUserIdChange() || InSecurityRestrictedOperation()) && role != GetSessionUserId()))
		tenant = tenant_of_code(tenant, role);
	if (required && setting_require_tenant && is_default(tenant))
		raise_wrong_state(errmsg("queen.tenant is not set"), errdetail("queen.require_tenant is on."),
						  errhint("Set queen.tenant for the role with ALTER ROLE, or in the session."));
	/* otherwise a SET LOCAL that was forgotten, or ran outside of the transaction, would mix the customers' queues */
	if (const Oid chooser = required && tenant == session ? role_without_chosen_tenant() : InvalidOid)
		raise_wrong_state(
			errmsg("queen.tenant is not set"),
			errdetail("Role \"%s\" may choose its tenant, and so must.", GetUserNameFromId(chooser, false)),
			errhint("Run SET LOCAL queen.tenant in the same transaction. The default tenant is "
					"00000000-0000-0000-0000-000000000000."));
	return tenant;
}

} // namespace queen
