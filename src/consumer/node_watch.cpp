/*
 * node_watch.cpp: what a node tells the consumers that wait for it on a proxy. cluster/README.md has the protocol.
 *
 * Raises. Locks: those of a look for work. Runs in backends.
 */
#include "consumer/node_watch.h"

#include "consumer/list_wait.h"
#include "consumer/queue_list.h"
#include "consumer/wait_any.h"
#include "hotlist/pool.h"
#include "log/catalog/group_activity.h"
#include "log/pop/consumer.h"
#include "server/calls/result_rows.h"
#include "server/settings.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

static_assert(board_counters % board_slots == 0);

/* No work appears before the time until, unless one of these slots changes. */
struct Watch
{
	hot::Micros until;
	bool slots[board_slots];
};

void
follow(Watch *watch, uint64 key)
{
	if (key != 0)
		watch->slots[(key >> 1) % board_slots] = true;
}

/* These two return false if there may be work. */
bool
watch_members(QueueSet *set, Watch *watch)
{
	const ListWait once = {set, "queen.wait_any()", 0, true};

	if (list_wait(&once).count > 0)
		return false;
	for (const SetMember &member : set->members)
	{
		follow(watch, member.event);
		follow(watch, member.work);
		watch->until = Min(watch->until, member.until);
	}
	return true;
}

/* The news of single partitions is not posted, so this follows their queue. */
bool
watch_partition(const SetMember *member, Name partition, Watch *watch)
{
	const Consumer consumer = {member->queue, member->group, &partition};
	const Oid install_id = own_install_id();
	ConsumerState state;

	consumer_find(&consumer, &state);
	state.has_ring = false;
	if (state.find == ConsumerFind::work_queue)
		return false;
	if (state.find == ConsumerFind::no_queue)
	{
		follow(watch, gate_key_of_name(install_id, member->tenant, member->queue.data, member->queue.size));
		return true;
	}
	follow(watch, gate_key(News::queue_event, install_id, state.queue.queue_id));
	follow(watch, state.at_limit ? admission_gate(state.admission.scope)
								 : gate_key(News::queue, install_id, state.queue.queue_id));

	const WaitLook found = consumer_may_take(&state) ? consumer_look(&consumer, &state) : WaitLook{false, hot::never};
	const hot::Micros due = consumer_will_sleep(&state, watch->until);

	watch->until = Min(watch->until, Min(found.until, due));
	if (state.find == ConsumerFind::there)
		group_activity_request_save(&state.group);
	return !found.ready;
}

/* Looks keep the rings and the session's rows as a consumer, and find the work that nobody reports. */
hot::Micros
longest_watch()
{
	const hot::Micros sweep = (hot::Micros) setting_hotlist_idle_sweep_interval * USECS_PER_SEC;

	return sweep > 0 ? Min(sweep / 2, USECS_PER_MINUTE) : USECS_PER_MINUTE;
}

/* Changes when the counters no longer tell all news. */
uint64
board_era()
{
	const int64 clock_offset = (GetCurrentTimestamp() - monotonic_now()) / USECS_PER_SEC;
	hot::PoolStatistics pool = {};

	if (hotlist_exists())
		hot::pool_statistics(hotlist(), &pool);

	const uint64 parts[] = {board_epoch(), board_has_readers() ? 1U : 0U, pool.evicted_rings, (uint64) PgStartTime,
							(uint64) clock_offset};

	return hash_bytes_extended((const unsigned char *) parts, sizeof(parts), 0);
}

const char *
digest_as_hex()
{
	BoardDigest digest = {};
	char *hex = (char *) palloc0(2 * sizeof(digest) + 1);

	for (uint32 i = 0; i < board_counters; i++)
		digest.counts[i % board_slots] += board->counters[i].load(std::memory_order_relaxed);
	(void) hex_encode((const char *) &digest, sizeof(digest), hex);
	return hex;
}

} // namespace

/* queen_node.watch(queues, consumer_groups, partition, OUT milliseconds, OUT slots): nulls if there may be work */
SQL_FUNCTION(queen_node_watch)
{
	const hot::Micros began = monotonic_now();
	QueueList *list = queue_list_open(wait_any_for_proxy(fcinfo), ListUse::wait);
	Watch watch = {began + longest_watch()};
	const bool is_idle = PG_ARGISNULL(2) || list->set->members.count != 1
							 ? watch_members(list->set, &watch)
							 : watch_partition(list->set->members.items, name_argument(fcinfo, 2, "partition"), &watch);
	Datum slots[board_slots];
	int count = 0;

	queue_list_close(list);
	if (!is_idle || board == nullptr)
		return make_row(fcinfo, {});
	for (int slot = 0; slot < board_slots; slot++)
		if (watch.slots[slot])
			slots[count++] = Int32GetDatum(slot);
	return make_row(
		fcinfo,
		{(Max(watch.until, began) - began) / 1000 + 1,
		 datum_cell(PointerGetDatum(construct_array(slots, count, INT4OID, sizeof(int32), true, TYPALIGN_INT)))});
}

/* queen_node.read_board(known_total, OUT era, OUT total, OUT digest); strict. No digest if the total is the known one. */
SQL_FUNCTION(queen_node_read_board)
{
	constexpr uint32 max_drained = 1024;
	const hot::Micros now = monotonic_now();

	if (board == nullptr)
		return make_row(fcinfo, {});
	/* the pulse ends leases and delays only while a process of this server sleeps at a ring */
	if (hotlist_exists() && board_has_readers() && hot::next_deadline(hotlist()) <= now)
		(void) hot::drain(hotlist(), max_drained, now, hotlist_listener());

	const int64 total = (int64) board->total.load();

	return make_row(fcinfo, {(int64) board_era(), total, total != PG_GETARG_INT64(0) ? digest_as_hex() : nullptr});
}

} // namespace queen
