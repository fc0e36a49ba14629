/*
 * object_changes.cpp: see object_changes.h.
 *
 * Raises what a listener raises. No locks. Runs in backends and workers.
 */
#include "server/object_changes.h"

namespace queen
{

namespace
{

constinit ObjectListener listeners[4] = {};
constinit Size listener_count = 0;
constinit object_access_hook_type next_hook = nullptr;

} // namespace

extern "C"
{
static void
queen_object_access(ObjectAccessType access, Oid class_id, Oid object_id, int sub_id, void *arg)
{
	if (next_hook != nullptr)
		next_hook(access, class_id, object_id, sub_id, arg);
	if (access == OAT_POST_CREATE || access == OAT_TRUNCATE || access == OAT_DROP)
		for (Size i = 0; i < listener_count; i++)
			listeners[i](access, class_id, object_id);
}
}

void
object_changes_listen(ObjectListener listener)
{
	if (listener_count == 0)
	{
		next_hook = object_access_hook;
		object_access_hook = queen_object_access;
	}
	Assert(listener_count < lengthof(listeners));
	listeners[listener_count++] = listener;
}

} // namespace queen
