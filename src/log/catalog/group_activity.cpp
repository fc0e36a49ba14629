/*
 * group_activity.cpp: when consumer groups were last used. See group_activity.h.
 *
 * Raises if the tables are missing. Locks: the spinlock of one cache set, briefly. Runs in backends and workers.
 */
#include "log/catalog/group_activity.h"

#include "server/memory/shared_cache.h"
#include "server/processes/agenda.h"
#include "server/processes/clock_history.h"
#include "server/settings.h"

namespace queen
{

namespace
{

struct Activity
{
	TimestampTz until;
	TimestampTz read;	 /* the row's committed active_at, as last seen */
	TimestampTz written; /* the last value that was written there, and may have been rolled back */

	/* A row with a third value was changed by SQL, and is believed. */
	bool
	describes(const GroupRow *group) const
	{
		return group->active_at == read || group->active_at == written;
	}
};

/* 16,384 entries in some 800 kB */
using Activities = SharedCache<Activity, 2048, 8>;

/* How long consumers have to come back after activity was lost. */
constexpr int64 grace = 5 * USECS_PER_MINUTE;

/* When a use last found no entry, or else when the server started. */
constinit std::atomic<TimestampTz> *lost_at = nullptr;

CacheKey
key_of(int64 group_id)
{
	return {own_install_id(), group_id, 0};
}

/* How long it may take until the clean-up has saved a use. */
int64
save_time()
{
	return Max(grace, 2 * (int64) setting_maintain_interval * USECS_PER_SEC);
}

/* Entries that their rows have caught up with are evicted first. */
int64
worth(const Activity &activity)
{
	return activity.until - activity.read >= touch_interval ? activity.until : 0;
}

void
lay_out(void *memory)
{
	((std::atomic<TimestampTz> *) memory)->store(GetCurrentTimestamp());
}

} // namespace

void
group_activity_init()
{
	static constinit const SharedPart part = {"queen lost activity", sizeof(*lost_at), lay_out, attach_to<lost_at>};

	shared_memory_join(&part);
	Activities::init("queen group activity");
}

bool
group_activity_note(const GroupRow *group, TimestampTz until)
{
	const auto note = [&](Activities::Entry &entry, uint64 is_new) {
		Activity *activity = &entry.value;

		activity->until = Max(activity->until, until);
		if (is_new != 0 || !group->own)
			activity->read = group->active_at;
	};

	if (!Activities::exists())
		return false;
	/* what is still unsaved long after it should have been belongs to a group that is gone */
	if (!Activities::insert(key_of(group->group_id), worth, until - 10 * save_time(), note))
		lost_at->store(Max(lost_at->load(), until));
	return true;
}

void
group_activity_request_save(const GroupRow *group)
{
	/* not at once: while the row is locked, each poll would start a keeper */
	const TimestampTz soon = GetCurrentTimestamp() + touch_interval;

	if (soon > group->active_at + save_time() && setting_maintain_interval > 0)
		agenda_request(WorkerKind::keeper, soon);
}

void
group_activity_written(int64 group_id, TimestampTz active_at)
{
	Activities::find(key_of(group_id), [&](Activities::Entry &entry) { entry.value.written = active_at; });
}

TimestampTz
group_activity_unsaved(const GroupRow *group, TimestampTz now)
{
	TimestampTz used = DT_NOBEGIN;

	Activities::find(key_of(group->group_id), [&](Activities::Entry &entry) {
		if (group->own || !entry.value.describes(group))
			return;
		entry.value.read = group->active_at;
		used = Min(entry.value.until, now);
	});
	return used >= group->active_at + touch_interval ? used : (TimestampTz) DT_NOBEGIN;
}

bool
group_is_idle(const GroupRow *group, TimestampTz since)
{
	Activity activity = {};
	TimestampTz used = group->active_at + touch_interval;
	TimestampTz lost;

	if (group->active_at > since)
		return false;
	if (Activities::find(key_of(group->group_id), [&](const Activities::Entry &entry) { activity = entry.value; }) &&
		activity.describes(group))
		return activity.until <= since;
	/* a promoted standby knows nothing of what its primary had in memory */
	lost = Activities::exists() ? Max(lost_at->load(), GetLatestXTime()) : (TimestampTz) DT_NOBEGIN;
	if (const TimestampTz now = GetCurrentTimestamp(); is_from_future(lost, now))
		lost = now - least_age(lost, now);
	if (group->created_at < lost)
	{
		if (since < lost && GetCurrentTimestamp() < lost + grace)
			return false;
		used = Max(used, Min(lost, used + save_time()));
	}
	return used <= since;
}

} // namespace queen
