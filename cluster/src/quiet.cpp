/*
 * quiet.cpp: see quiet.h. Raises. Locks: those of shared_news.cpp. Runs in backends and workers.
 */
#include "quiet.h"

#include "node_list.h"
#include "server/memory/local_cache.h"
#include "version_check.h"

namespace queen::cluster
{

namespace
{

constinit LocalCache<int, 1024> token_channels = {};

uint64
token_hash(const pg_uuid_t *token)
{
	return hash_bytes_extended(token->data, UUID_LEN, 0);
}

uint64
text_hash(Datum value, uint64 seed)
{
	const text *string = DatumGetTextPP(value);

	return hash_bytes_extended((const unsigned char *) VARDATA_ANY(string), (int) VARSIZE_ANY_EXHDR(string), seed);
}

/* Without a group, it is 'default', as in the waits for work queues. */
QuietStamp
stamp_of(int node, NullableDatum queue, NullableDatum group)
{
	const int channel = hint_channel_of(queue);
	const uint64 tenant = token_hash(DatumGetUUIDP(queen_call(QueenFunction::tenant, {{BoolGetDatum(true), false}})));

	return quiet_stamp(
		node, channel,
		text_hash(group.isnull ? CStringGetTextDatum("default") : group.value, text_hash(queue.value, tenant)));
}

std::span<QuietStamp>
stamps_of_list(int node, NullableDatum queues, NullableDatum groups)
{
	if (queues.isnull)
		return {};

	ArrayType *names = DatumGetArrayTypeP(queues.value);
	ArrayIterator each_queue = array_create_iterator(names, 0, nullptr);
	ArrayIterator each_group =
		groups.isnull ? nullptr : array_create_iterator(DatumGetArrayTypeP(groups.value), 0, nullptr);
	auto *stamps = (QuietStamp *) palloc(sizeof(QuietStamp) * (Size) ArrayGetNItems(ARR_NDIM(names), ARR_DIMS(names)));
	size_t count = 0;

	for (NullableDatum queue; array_iterate(each_queue, &queue.value, &queue.isnull);)
	{
		NullableDatum group = null_datum;

		if (each_group != nullptr)
			(void) array_iterate(each_group, &group.value, &group.isnull);
		stamps[count++] = stamp_of(node, queue, group);
	}
	return {stamps, count};
}

} // namespace

int
hint_channel_of(NullableDatum queue)
{
	return DatumGetInt32(queen_call(QueenFunction::hint_channel, {queue}));
}

std::span<QuietStamp>
quiet_stamps_of(const Routine *routine, int node, Arguments arguments)
{
	const bool pops = routine->action == Action::pop;

	if (routine->action == Action::dequeue_any)
		return stamps_of_list(node, arguments[0], null_datum);
	if (!routine_takes(routine) || (pops && !arguments[(size_t) routine->by].isnull))
		return {};

	QuietStamp *stamp = (QuietStamp *) palloc(sizeof(QuietStamp));

	*stamp = stamp_of(node, arguments[0], pops ? arguments[pop_group] : null_datum);
	return {stamp, 1};
}

bool
quiet_are_noted(std::span<const QuietStamp> stamps)
{
	for (const QuietStamp &stamp : stamps)
		if (!quiet_is_noted(stamp))
			return false;
	return !stamps.empty();
}

void
quiet_forget(int node, NullableDatum queues, NullableDatum groups)
{
	for (const QuietStamp &stamp : stamps_of_list(node, queues, groups))
		quiet_note({stamp.place, ~stamp.value});
}

void
quiet_note_token(Datum token, int channel)
{
	token_channels.enter(token_hash(DatumGetUUIDP(token))) = channel;
}

std::span<const pg_uuid_t>
tokens_of(const Routine *routine, Arguments arguments)
{
	const NullableDatum tokens = arguments[(size_t) routine->by];

	Assert(routine->action == Action::answer || routine->action == Action::answer_many);
	if (tokens.isnull)
		return {};
	if (routine->action == Action::answer)
		return {DatumGetUUIDP(tokens.value), 1};

	ArrayType *array = DatumGetArrayTypeP(tokens.value);

	if (array_contains_nulls(array))
		return {};
	return {(const pg_uuid_t *) ARR_DATA_PTR(array), (size_t) ArrayGetNItems(ARR_NDIM(array), ARR_DIMS(array))};
}

void
quiet_end(const Routine *routine, int node, Arguments arguments)
{
	if (routine == nullptr)
		news_note_change(node, all_channels);
	else if (routine_adds(routine))
		news_note_change(node, hint_channel_of(arguments[0]));
	else if (!routine_takes(routine))
		for (const pg_uuid_t &token : tokens_of(routine, arguments))
		{
			const int *known = token_channels.find(token_hash(&token));

			news_note_change(node, known != nullptr ? *known : all_channels);
		}
}

/* queen_proxy.is_quiet(node, queues, consumer_groups) returns boolean */
SQL_FUNCTION(queen_cluster_is_quiet)
{
	check_version();
	PG_RETURN_BOOL(quiet_are_noted(stamps_of_list(node_argument(fcinfo), fcinfo->args[1], fcinfo->args[2])));
}

/* queen_proxy.note_work(node, queue) returns void */
SQL_FUNCTION(queen_cluster_note_work)
{
	check_version();
	news_note_change(node_argument(fcinfo), hint_channel_of(fcinfo->args[1]));
	PG_RETURN_VOID();
}

} // namespace queen::cluster
