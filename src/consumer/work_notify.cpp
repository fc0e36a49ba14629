/*
 * work_notify.cpp: the option notify of work queues. See work_notify.h.
 *
 * Raises. Locks: those of a look for work. Runs in pulses.
 */
#include "consumer/work_notify.h"

#include "queue/notify.h"
#include "server/processes/agenda.h"
#include "server/settings.h"
#include "wakeup/notify_queue.h"
#include "workqueue/take/take.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/* Bounds a step, which delays the pulse's other tasks. */
constexpr int max_looks = 100;

/* After reading all queues, wait for this many times as long before doing it again. */
constexpr hot::Micros read_share = 10;

constinit struct
{
	QueueSet *set;
	uint32 count; /* of set->also, before the queues were read */
	uint32 epoch;
	hot::Micros next_read;
	hot::Micros next_step;
	int next_member; /* a step that is cut short goes on there */
} known = {};

/* Unless this is 0, the process listens, and has nothing to do before then. */
constinit hot::Micros idle_until = 0;

void
add_if_notified(QueueSet *set, const QueueRow *queue)
{
	if (queue->kind != QueueKind::work || !queue->options.notify)
		return;

	auto *tenant = (pg_uuid_t *) MemoryContextAlloc(set->memory, sizeof(pg_uuid_t));

	*tenant = queue->tenant;
	queue_set_add(set, tenant, name_from_cstring(MemoryContextStrdup(set->memory, queue->name)));
}

bool
is_outdated()
{
	return known.set == nullptr || known.set->install_id != own_install_id() ||
		   known.count != board_count(known.set->also) || known.epoch != board_epoch();
}

void
read_queues(hot::Micros began, const SetGuest *guest)
{
	QueueSet *set = queue_set_create();

	set->also = gate_key(News::notify, own_install_id(), 0);

	const uint32 count = board_count(set->also);
	const uint32 epoch = board_epoch();
	Snapshot snapshot = register_latest_snapshot();

	guest->add_members(set);
	agenda_here()->has_handlers = set->members.count > 0;
	queues_each(snapshot, std::bind_front(add_if_notified, set));
	UnregisterSnapshot(snapshot);
	(void) queue_set_check_install(set);
	if (known.set != nullptr)
		MemoryContextDelete(known.set->memory);
	MemoryContextSetParent(set->memory, TopMemoryContext);
	agenda_here()->notifies = set->members.count > 0;
	known = {set, count, epoch, began + read_share * (monotonic_now() - began)};
}

/* A queue with work counts as idle, too: it is announced again when a consumer leaves some, or more comes. */
void
look(QueueSet *set, SetMember *member)
{
	TimestampTz until = DT_NOEND;
	QueueRow queue;

	if (member_find(set, member, &queue) && member->work_log != 0 && queue.options.notify &&
		take_has_work(&queue, &until))
		notify_flag(queue_channel(member->tenant, member->queue.data, member->queue.size));
	member_set_idle(set, member, monotonic_time(until));
}

void
look_at_pending(QueueSet *set, const SetGuest *guest)
{
	const int count = set->pending.count;

	/* in a circle, so that neither busy queues nor one that raises keep the others waiting */
	for (int i = 0, looks = 0; i < count && looks < max_looks; i++)
	{
		SetMember *member = set->pending.items[known.next_member % count];

		known.next_member = known.next_member % count + 1;
		if (member_is_idle(set, member))
			continue;
		(member->wanted == WantedKind::no_worker ? look : guest->look)(set, member);
		looks++;
	}
}

/* Their leases and delays end without a commit. */
bool
has_parked_partitions(const SetMember &member)
{
	hot::RingStatistics ring;

	return member.ring.id != 0 && hot::ring_statistics(hotlist(), member.ring.index, &ring) &&
		   ring.ready + ring.parked + ring.checked_out > 0;
}

} // namespace

bool
work_notify_has_news()
{
	return board_told() || agenda_here()->has_handler_news;
}

bool
work_notify_take_news()
{
	if (!agenda_here()->has_handler_news.exchange(false) && !board_told())
		return false;
	board_stop();
	idle_until = 0;
	return true;
}

hot::Micros
work_notify_step(hot::Micros now, const SetGuest *guest)
{
	board_stop();
	idle_until = 0;
	/* one notification stands for all commits of an interval */
	if (now < known.next_step)
		return known.next_step;
	if (now >= known.next_read && is_outdated())
		read_queues(now, guest);
	guest->before_looks(known.set);
	queue_set_update(known.set);
	look_at_pending(known.set, guest);
	guest->after_looks();
	/* a wait for a lock may have reset the latch that was set for another task */
	SetLatch(MyLatch);
	known.next_step = now + (hot::Micros) setting_wake_interval * 1000;
	queue_set_listen(known.set, Listening::attentive);
	queue_set_update(known.set);
	if (queue_set_has_pending(known.set))
		return known.next_step;
	return idle_until = Min(known.set->until, is_outdated() ? Max(known.next_read, known.next_step) : hot::never);
}

bool
work_notify_is_busy()
{
	return work_notify_has_news() || idle_until == 0;
}

hot::Micros
work_notify_due()
{
	if (work_notify_is_busy())
		return 0;
	/* the deadline may be another database's, so not each of them may start a process */
	if (std::ranges::any_of(known.set->members, has_parked_partitions))
		return std::min(idle_until,
						std::max<hot::Micros>(hot::next_deadline(hotlist()), monotonic_now() + USECS_PER_SEC / 2));
	return idle_until;
}

} // namespace queen
