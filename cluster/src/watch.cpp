/*
 * watch.cpp: see watch.h.
 *
 * Raises. watch_renew waits for the nodes, under the watchdog. Runs in backends.
 */
#include "watch.h"

#include "node_call.h"
#include "node_list.h"
#include "quiet.h"
#include "server/clock.h"
#include "settings.h"
#include "shared_news.h"

namespace queen::cluster
{

namespace
{

struct NodeWatch
{
	int64 until; /* 0 if there is none */
	uint64 state;
	int slot_count;
	uint16 slots[board_slots];
};

constinit uint64 watched_list = 0;
constinit uint32 watched_nodes = 0; /* the value of news_nodes_version */
constinit int node_count = 0;
constinit uint8 numbers[max_nodes] = {};
constinit NodeWatch watches[max_nodes] = {};

uint64
state_of(const NodeWatch *watch, uint64 changes, const BoardDigest *digest)
{
	for (int i = 0; i < watch->slot_count; i++)
		changes = hash_combine64(changes, digest->counts[watch->slots[i]]);
	return changes;
}

bool
holds(int node, const WatchList &list)
{
	const NodeWatch *watch = &watches[node];
	BoardDigest digest;

	return watch->until > monotonic_now() &&
		   watch->state == state_of(watch, news_read_board(node, list.channels, &digest), &digest);
}

/* Leaves no watch if the node has work or fails. The look that follows reports either. */
void
ask(int node, const WatchList &list, NodeWatch *watch)
{
	const NullableDatum arguments[] = {list.queues, list.groups, list.partition};
	const NodeCall call = {"watch", nullptr, false, true, arguments, node, null_datum};
	CallResult result = {wire_row(function_columns(function_find("queen_proxy", "watch"))), 1};
	const int64 began = monotonic_now();

	if (node_call(call, &result) != nullptr || result.count != 1 || result.row.nulls[1])
		return quiet_forget(node, list.queues, list.groups);

	ArrayIterator each = array_create_iterator(DatumGetArrayTypeP(result.row.values[2]), 0, nullptr);

	for (NullableDatum slot; watch->slot_count < board_slots && array_iterate(each, &slot.value, &slot.isnull);)
		watch->slots[watch->slot_count++] = (uint16) (DatumGetUInt32(slot.value) % board_slots);
	watch->until = began + (int64) DatumGetInt32(result.row.values[1]) * 1000;
}

bool
renew(int node, const WatchList &list)
{
	NodeWatch *watch = &watches[node];
	BoardDigest digest;
	/* read first, so that whatever the node's look misses counts as news */
	const uint64 changes = news_read_board(node, list.channels, &digest);
	const NodeNews news = news_of(node);

	watch->until = watch->slot_count = 0;
	/* the listener reports its return; a wait for a partition fails if this was its node */
	if (news.is_silent && list.partition.isnull)
		watch->until = PG_INT64_MAX;
	else if (!news.is_silent && news.mark != 0)
		ask(node, list, watch);
	watch->state = state_of(watch, changes, &digest);
	return watch->until != 0;
}

} // namespace

void
watch_select(const WatchList &list)
{
	const pg_uuid_t *tenant = DatumGetUUIDP(queen_call(QueenFunction::tenant, {given(BoolGetDatum(true))}));
	uint64 hash = hash_bytes_extended(tenant->data, UUID_LEN, hash_combine64(GetUserId(), (uint64) poll_interval_ms()));

	for (const NullableDatum &argument : {list.queues, list.groups, list.partition})
		hash = hash_combine64(
			hash, argument.isnull ? 0 : DatumGetUInt64(DirectFunctionCall2(hashvarlenaextended, argument.value, 0)));
	if (hash == watched_list)
		return;
	watched_list = hash;
	for (; node_count > 0; node_count--)
		watches[numbers[node_count - 1]].until = 0;
}

long
watch_time_left(const WatchList &list)
{
	int64 until = PG_INT64_MAX;

	if (watched_nodes != news_nodes_version())
		return 0;
	for (int i = 0; i < node_count; i++)
	{
		if (!holds(numbers[i], list))
			return 0;
		until = Min(until, watches[numbers[i]].until);
	}
	/* if all nodes are away, a look must say so */
	return until == PG_INT64_MAX ? 0 : (long) Max((until - monotonic_now()) / 1000 + 1, 1);
}

bool
watch_renew(const WatchList &list)
{
	bool any_answers = false;

	/* pings cannot replace more frequent polls */
	if (poll_interval_ms() < ping_interval_ms)
		return false;
	watched_nodes = news_nodes_version();
	AcceptInvalidationMessages();

	const NodeList *nodes = node_list();

	node_count = nodes->count;
	memcpy(numbers, nodes->numbers, sizeof(numbers));
	for (int i = 0; i < node_count; i++)
	{
		if (!holds(numbers[i], list) && !renew(numbers[i], list))
			return false;
		any_answers |= watches[numbers[i]].until != PG_INT64_MAX;
	}
	return any_answers;
}

} // namespace queen::cluster
