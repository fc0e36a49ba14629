/*
 * queue_set.cpp: what a process knows about many queues, and sleeping for them. See queue_set.h and README.md.
 *
 * Raises; the abort then passes a wake on. Locks: queen.queues, in member_find. Runs in backends and pulses.
 */
#include "consumer/queue_set.h"

#include "hotlist/pool.h"
#include "hotlist/ring_news.h"
#include "queue/consumers.h"
#include "server/processes/client.h"
#include "server/settings.h"
#include "workqueue/take/take_scan.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

/*
 * A few members in turn are looked at without news, to find work that no one reports, such as a row that a superuser had
 * locked. That happens less often while the process sleeps, because it is then most of its cost.
 */
constexpr int audited_members = 8;
constexpr hot::Micros audit_interval = 5 * USECS_PER_SEC;
constexpr hot::Micros audit_interval_asleep = USECS_PER_MINUTE;

/* Looks that find nothing may take a tenth of the time, averaged over a second. */
constexpr hot::Micros look_share = 10;
constexpr hot::Micros cost_of_wake = 50;

constinit uint64 last_version = 0;

void
forget_all(QueueSet *set)
{
	set->pending.count = 0;
	for (SetMember &member : set->members)
	{
		member.known = Known::nothing;
		set->pending.append(&member);
	}
}

/* Returns false if no audit is due. */
bool
audit(QueueSet *set, hot::Micros now, hot::Micros interval)
{
	if (now < set->audited_at + interval)
		return false;
	set->audited_at = now;
	for (int i = 0; i < Min(audited_members, set->members.count); i++)
	{
		set->members.items[set->next_audit].known = Known::nothing;
		set->next_audit = (set->next_audit + 1) % set->members.count;
	}
	return true;
}

/* Keep the rings from being swept, and notice those that were evicted. Returns false if neither was necessary. */
bool
tend_rings(QueueSet *set, hot::Micros now)
{
	constexpr uint32 max_drained = 64;
	const hot::Micros sweep = (hot::Micros) setting_hotlist_idle_sweep_interval * USECS_PER_SEC;
	hot::PoolStatistics pool;

	/* the pulse does this only while a process sleeps at a ring */
	if (hot::next_deadline(hotlist()) <= now)
		(void) hot::drain(hotlist(), max_drained, now, hotlist_listener());
	hot::pool_statistics(hotlist(), &pool);
	if (pool.evicted_rings == set->evicted_rings &&
		now < set->rings_used_at + (sweep > 0 ? Min(sweep / 2, USECS_PER_MINUTE) : USECS_PER_MINUTE))
		return false;
	set->evicted_rings = pool.evicted_rings;
	set->rings_used_at = now;
	for (SetMember &member : set->members)
		if (member.ring.id != 0 && member.known == Known::idle && ring_news(member.ring) != RingNews::nothing)
			member.known = Known::place;
	return true;
}

void
read_news(SetMember *member, hot::Micros now)
{
	const uint32 work = board_count(member->work);
	const uint32 event = board_count(member->event);
	const bool due = member->until <= now;

	/* the look at a log's group also counts as its activity */
	if (event != member->event_count || (due && member->work_log == 0))
		member->known = Known::nothing;
	else if (member->known == Known::idle && (due || work != member->work_count))
		member->known = Known::place;
	member->work_count = work;
	member->event_count = event;
}

void
update(QueueSet *set, hot::Micros audit_after)
{
	const hot::Micros now = monotonic_now();
	bool changed = now >= set->until;

	if (board == nullptr)
	{
		set->until = hot::never;
		return forget_all(set);
	}
	changed |= audit(set, now, audit_after);
	changed |= set->has_rings && tend_rings(set, now);

	const uint64 total = board->total.load();
	const uint32 epoch = board_epoch();

	/* deadlines are kept by the monotonic clock, for leases and delays that end by the other */
	if (set->clock.step() != 0 || epoch != set->epoch)
		forget_all(set);
	else if (!changed && total == set->total)
		return;
	set->total = total;
	set->epoch = epoch;
	set->until = hot::never;
	set->pending.count = 0;
	for (SetMember &member : set->members)
	{
		read_news(&member, now);
		if (member.known != Known::idle)
			set->pending.append(&member);
		else
			set->until = Min(set->until, member.until);
	}
}

/* When the session may next be noted as a consumer of all members, which costs as much as the rest of a call. */
hot::Micros
next_report(const QueueSet *set, bool sleeps)
{
	return set->reported_at + Max(2 * look_share * set->report_took, sleeps ? 0 : USECS_PER_SEC);
}

/* Returns false if it is too early. */
bool
report_consumer(QueueSet *set, bool sleeps)
{
	const hot::Micros now = monotonic_now();

	if (now < next_report(set, sleeps))
		return false;
	for (const SetMember &member : set->members)
	{
		if (member.problem != MemberProblem::none)
			continue;
		if (member.queue_id != 0)
			consumer_note(member.queue_id, member.group_id);
		else
			consumer_note_missing(member.queue);
	}
	set->reported_at = now;
	set->report_took = monotonic_now() - now;
	return true;
}

bool
is_called_off(const WaitCalls *calls)
{
	return calls->is_called_off != nullptr && calls->is_called_off();
}

/* Sleep until news arrives or the time until has come, but stay deaf until the time rest. */
void
sleep_for_news(QueueSet *set, const WaitCalls *calls, hot::Micros until, hot::Micros rest)
{
	static constinit uint32 sleep_event = 0;
	const auto sleep_until = [&](hot::Micros end) {
		for (hot::Micros now = monotonic_now(); now < end && !board_told() && !is_called_off(calls);
			 now = monotonic_now())
			client_sleep((long) ((end - now + 999) / 1000), named_wait_event("QueenWait", &sleep_event));
	};

	/* a look at shared memory may have read a catalog, in a transaction that stays open */
	InvalidateCatalogSnapshotConditionally();
	sleep_until(rest);
	if (board != nullptr)
	{
		/* a filter that matches most keys would draw the wakes of other queues' consumers */
		queue_set_listen(set, 2 * set->members.count <= board_filter_capacity ? Listening::in_turn : Listening::beside);
		update(set, audit_interval_asleep);
	}
	if (!queue_set_has_pending(set))
	{
		/* otherwise each poll would visit the members of the last look again */
		set->pending.count = 0;
		sleep_until(std::min({until, set->until, set->has_rings ? gates_unattended_deadline() : hot::never}));
	}
	board_stop();
	/* messages taken for a disconnected client would be stuck until their lease expires */
	client_check();
}

/*
 * A look can answer a wake only if it stands for all consumers that listen for its key. It does not if the filter has
 * matched a foreign key, or if the key is that of a whole log, with other groups.
 */
bool
can_answer(const QueueSet *set, uint64 key)
{
	return std::any_of(set->pending.begin(), set->pending.end(), [&](const SetMember *member) {
		return member->work == key && (member->work_log != 0 || member->ring.id != 0);
	});
}

} // namespace

QueueSet *
queue_set_create()
{
	MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "queen queue set", ALLOCSET_SMALL_SIZES);
	auto *set = (QueueSet *) MemoryContextAllocZero(memory, sizeof(QueueSet));

	set->memory = memory;
	set->members.reserve(1, memory);
	set->pending.reserve(1, memory);
	set->version = ++last_version;
	set->audited_at = set->rings_used_at = monotonic_now();
	return set;
}

void
queue_set_add(QueueSet *set, const pg_uuid_t *tenant, Name queue, Name group, WantedKind wanted)
{
	SetMember member = {};

	Assert(set->pending.count == 0);
	board_join();
	member.tenant = tenant;
	member.queue = queue;
	member.group = group;
	member.wanted = wanted;
	set->members.append(member);
}

void
queue_set_update(QueueSet *set)
{
	update(set, audit_interval);
}

bool
queue_set_check_install(QueueSet *set)
{
	const Oid install_id = own_install_id();

	if (set->install_id == install_id)
		return true;
	forget_all(set);
	set->install_id = install_id;
	return false;
}

bool
queue_set_has_pending(const QueueSet *set)
{
	return std::any_of(set->pending.begin(), set->pending.end(),
					   [](const SetMember *member) { return member->known != Known::idle; });
}

void
queue_set_listen(const QueueSet *set, Listening how)
{
	if (board_filter_version != set->version)
	{
		board_filter_clear();
		board_filter_add(set->also);
		for (const SetMember &member : set->members)
		{
			board_filter_add(member.work);
			board_filter_add(member.event);
		}
		board_filter_version = set->version;
	}
	board_listen(how, set->has_rings);
}

bool
member_follow(QueueSet *set, SetMember *member, const QueueRow *queue, hot::RingRef ring, uint64 work)
{
	const bool runs = queue != nullptr && !queue->paused;
	const uint64 event =
		queue != nullptr ? gate_key(News::queue_event, set->install_id, queue->queue_id)
						 : gate_key_of_name(set->install_id, member->tenant, member->queue.data, member->queue.size);

	if (!runs)
		work = 0;
	else if (ring.id != 0)
		work = board_key_of_ring(ring.index);
	else if (queue->kind == QueueKind::work)
		work = gate_key(News::queue, set->install_id, queue->queue_id);
	member->queue_id = queue != nullptr ? queue->queue_id : 0;
	member->work_log = runs && queue->kind == QueueKind::work ? queue->log_id : 0;
	member->ring = ring;
	set->has_rings |= ring.id != 0;
	if (board == nullptr || (member->work == work && member->event == event))
		return false;
	set->version = ++last_version;
	member->work = work;
	member->event = event;
	member->work_count = board_count(work);
	member->event_count = board_count(event);
	return true;
}

bool
member_find(QueueSet *set, SetMember *member, QueueRow *queue)
{
	bool found;

	do
	{
		CHECK_FOR_INTERRUPTS();
		found = queue_find(member->tenant, member->queue, queue);
	} while (member_follow(set, member, found ? queue : nullptr));
	return found;
}

void
member_set_idle(QueueSet *set, SetMember *member, hot::Micros until)
{
	member->known = Known::idle;
	member->until = until;
	set->until = Min(set->until, until);
}

bool
member_is_idle(QueueSet *set, SetMember *member)
{
	TimestampTz until;

	if (member->known == Known::place && member->work_log != 0 &&
		take_marks_show_none(set->install_id, member->work_log, &until))
		member_set_idle(set, member, monotonic_time(until));
	return member->known == Known::idle;
}

bool
queue_set_wait(QueueSet *set, const WaitCalls *calls, int64 timeout)
{
	const hot::Micros deadline = monotonic_now() + timeout;
	const hot::Micros max_delay = (hot::Micros) setting_wait_poll_interval * 1000;
	const Oid install_id = own_install_id();
	const auto look = [&] {
		return (calls->in_transaction ? look_and_unlock(calls, install_id) : calls->look(calls->arg)).ready;
	};
	hot::Micros delay = board != nullptr ? max_delay : max_delay / first_poll_divisor;
	hot::Micros rest = 0;
	uint64 generation = names_generation();
	bool reported = false;
	bool ready;

	queue_set_update(set);
	if (timeout > 0)
		consumer_wait_begin();
	ready = look();
	while (!ready && monotonic_now() < deadline && !is_called_off(calls) &&
		   !(calls->in_transaction && tables_are_awaited()))
	{
		board_pass_on(0);
		reported = reported || report_consumer(set, true);

		const hot::Micros poll = Min(next_poll(monotonic_now(), delay), reported ? hot::never : next_report(set, true));

		sleep_for_news(set, calls, Min(poll, deadline), Min(rest, deadline));
		delay = Min(2 * delay, max_delay);

		const hot::Micros began = monotonic_now();

		update(set, audit_interval_asleep);
		if (board_held() != 0 && !can_answer(set, board_held()))
			board_pass_on(wake_everybody);
		/* only here does a waiter learn that the extension was dropped */
		AcceptInvalidationMessages();
		if (queue_set_has_pending(set) || names_generation() != generation)
		{
			generation = names_generation();
			ready = look();
		}

		const hot::Micros now = monotonic_now();

		rest = Max(rest, began - USECS_PER_SEC) + look_share * (now - began + cost_of_wake);
		if (board != nullptr)
			rest = Min(rest, now + max_delay);
	}
	consumer_wait_end();
	if (!reported)
		(void) report_consumer(set, false);
	return ready;
}

} // namespace queen
