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

struct ObjectListening
{
	ObjectListener listener;
	bool hears_alter;
};

constinit ObjectListening listeners[8] = {};
constinit Size listener_count = 0;
constinit object_access_hook_type next_hook = nullptr;

} // namespace

static void
queen_object_access(ObjectAccessType access, Oid class_id, Oid object_id, int sub_id, void *arg)
{
	if (next_hook != nullptr)
		next_hook(access, class_id, object_id, sub_id, arg);
	if (access == OAT_POST_CREATE || access == OAT_TRUNCATE || access == OAT_DROP || access == OAT_POST_ALTER)
		for (Size i = 0; i < listener_count; i++)
			if (access != OAT_POST_ALTER || listeners[i].hears_alter)
				listeners[i].listener(access, class_id, object_id);
}

void
object_changes_listen(ObjectListener listener, bool hears_alter)
{
	if (listener_count == 0)
	{
		next_hook = object_access_hook;
		object_access_hook = queen_object_access;
	}
	Assert(listener_count < lengthof(listeners));
	listeners[listener_count++] = {listener, hears_alter};
}

} // namespace queen
