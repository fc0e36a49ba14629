/*
 * visible_errors.cpp: see visible_errors.h.
 *
 * Raises. Locks: AccessShareLock on the queues, without waiting. Runs in backends, also on a standby.
 */
#include "monitor/visible_errors.h"

#include "core/error_class.h"
#include "monitor/problem.h"
#include "queue/queues.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

bool
exposes_errors(const pg_uuid_t *tenant, const char *queue)
{
	QueueRow row;

	return try_to_read({Table::queues}) && queue_find(tenant, name_from_cstring(queue), &row) &&
		   row.options.expose_errors;
}

bool
may_see_errors(const pg_uuid_t *tenant, const char *queue)
{
	return superuser() ||
		   (role_may_call(GetUserId(), "search_dead", Right::admin, name_from_cstring(queue)) &&
			memcmp(tenant, setting_tenant(false), UUID_LEN) == 0) ||
		   exposes_errors(tenant, queue);
}

const char *
visible_error(const pg_uuid_t *tenant, const char *queue, const char *error)
{
	if (error == nullptr || may_see_errors(tenant, queue))
		return error;

	const std::string_view name = core::error_class(error);

	return name.empty() ? nullptr : pnstrdup(name.data(), name.size());
}

} // namespace queen
