/*
 * stored_grants.h: reading what queen_internal.change_rights() has stored about limited roles. sql/85_rights.sql has the design.
 */
#ifndef QUEEN_SERVER_RIGHTS_STORED_GRANTS_H
#define QUEEN_SERVER_RIGHTS_STORED_GRANTS_H

#include "server/calls/errors.h"
#include "server/memory/containers.h"

namespace queen
{

struct StoredGrant
{
	Oid role;
	const char *right_of; /* reader, producer, consumer, admin, or the name of a function */
	bool is_prefix;
	Name queue;
	Name group; /* empty: all */
};

/* A set of roles. */
struct RoleSet
{
	LocalArray<Oid> sorted;

	bool
	has(Oid role) const
	{
		return sorted.count > 0 && bsearch(&role, sorted.items, (size_t) sorted.count, sizeof(Oid), oid_cmp) != nullptr;
	}
};

/* A function in the schema queen_roles, and the role whose grants it lists. */
struct GrantList
{
	Oid role;
	const char *json;
};

struct StoredGrants
{
	RoleSet limited;		/* may use only the queues of their grants */
	RoleSet own_statistics; /* see only the statistics of their own queues */
	LocalArray<GrantList> lists;
	LocalArray<StoredGrant> rows; /* from a dump of version 1.1 */
};

/* Both allocate in the current memory context, and raise. */
StoredGrants stored_grants_read();
void grant_list_parse(const GrantList &list, LocalArray<StoredGrant> *grants);

} // namespace queen

#endif
