/*
 * identity.cpp: the role and tenant of a session. See identity.h.
 */
#include "cluster/identity.h"

#include <fmt/format.h>

#include "queries/statistics.h"

namespace queen::cli
{

Identity::Identity(Connection &connection)
{
	const Result found = connection.run(
		Statement("SELECT current_setting('role'), current_setting('queen.tenant', true), pg_backend_pid(), ")
			.sql(queries::own_tenant));

	role_ = found[0][0].text();
	tenant_ = found[0][1].optional().value_or("");
	/* a pooler makes up the process id that it announces */
	is_pooled_ = found[0][2].integer() != PQbackendPID(connection.get());
	tenant_id_ = found[0][3].text();
}

void
Identity::give_to(Connection &node) const
{
	const Identity there(node);
	const auto set = [&](const std::string &name, const std::string &value) {
		if (there.is_pooled_)
		{
			Error error(fmt::format("behind a pooler, the login needs {} = '{}', as on the proxy", name, value),
						"Set it on the node with ALTER ROLE … SET, and let the pooler reconnect.");

			error.sqlstate = "42501";
			throw Error(std::move(error));
		}
		node.run(Statement("SELECT set_config(").value(name).sql(", ").value(value).sql(", false)"));
	};

	/* first, because a proxy too sets the tenant with the rights of this role */
	if (there.role_ != role_)
		set("role", role_);
	if (there.tenant_id_ != tenant_id_)
		set("queen.tenant", tenant_);
}

} // namespace queen::cli
