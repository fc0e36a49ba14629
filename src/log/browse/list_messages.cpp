/*
 * list_messages.cpp: queen.list_messages. README.md explains its rounds.
 *
 * Raises. Locks only tables, and works on a standby. Reads with one snapshot.
 */
#include <compare>

#include "log/browse/browse.h"
#include "log/catalog/push_feed.h"
#include "log/segments/segment_rows.h"
#include "server/calls/result_rows.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

enum ListArgument : int
{
	arg_max_rows = 1,
	arg_partition,
	arg_since,
	arg_until,
	arg_message_ids,
	arg_containing,
	arg_headers,
	arg_matching,
	arg_vars,
	arg_order_by,
	arg_after,
	arg_max_examined,
};

/* The values are the letters of resume_after. */
enum class Order : char
{
	newest = 'N',
	oldest = 'O',
	partition = 'P',
};

/* Where a message is. Times never decrease within a partition, so this order keeps that of the offsets. */
struct Place
{
	TimestampTz at;
	int64 partition_id;
	int64 offset;

	/* NOLINTNEXTLINE(modernize-use-nullptr): clang-tidy 14 misreads the 0 that a defaulted comparison compares with */
	auto operator<=>(const Place &) const = default;
};

struct Listing : Browse
{
	Order order;
	bool backward;
	Place from; /* the next message is here or later */
	Place end;	/* and before this */
	bool is_over;
	PartitionRow partition; /* the one that was read last */
	MemoryContext per_partition;

	/* a round: the next message of each partition that has one before the limit */
	LocalArray<Place> heads;
	int max_heads;
	Place limit;
	int64 probed; /* partitions */

	bool
	precedes(const Place &a, const Place &b) const
	{
		return backward ? b < a : a < b;
	}

	int64
	step() const
	{
		return backward ? -1 : 1;
	}
};

char *
resume_after(const Listing *listing, const Place &place)
{
	return position_text((char) listing->order, {place.at, place.partition_id, place.offset, listing->page.selection});
}

void
put_message(Browse *browse, const SelectedMessage *message)
{
	const FrameDatums *parts = &message->parts;

	put_row(
		browse->fcinfo,
		{message->partition->name, message->offset, datum_cell(parts->message_id),
		 datum_cell(parts->message, parts->message_null), datum_cell(parts->payload, parts->payload_null),
		 datum_cell(parts->headers, parts->headers_null), message->enqueued_at,
		 resume_after((Listing *) browse, {message->created_at, message->partition->partition_id, message->offset})});
}

/* Find the message at an offset, or else the nearest in a direction. Its segment is left in the scan's slot. */
bool
seek(Listing *listing, int64 partition_id, int64 offset, bool backward, Place *place)
{
	IndexScan *scan = &listing->segment_scan;
	bool found;

	if (backward)
		found = index_scan_first(scan, {partition_id, {key_up_to, offset}}, BackwardScanDirection);
	else
		found =
			(index_scan_first(scan, {partition_id, {key_up_to, offset}, {key_above, offset - core::segment_max_frames}},
							  BackwardScanDirection) &&
			 slot_int8(scan->slot, segment_col_end_offset) >= offset) ||
			index_scan_first(scan, {partition_id, {key_above, offset}});
	if (found)
		*place = {slot_int8(scan->slot, segment_col_created_at), partition_id,
				  std::clamp(offset, slot_int8(scan->slot, segment_col_base_offset),
							 slot_int8(scan->slot, segment_col_end_offset))};
	return found;
}

/* Find a partition's first message that does not precede a place. */
bool
find_head(Listing *listing, int64 partition_id, const Place &from, Place *head)
{
	PartitionEnds ends;
	LogStart start;
	int64 before;

	CHECK_FOR_INTERRUPTS();
	if (partition_id == from.partition_id)
		return seek(listing, partition_id, from.offset, listing->backward, head);
	/* for most partitions, the last segment decides */
	if (!seek(listing, partition_id, PG_INT64_MAX, true, head))
		return false;
	if (listing->backward ? *head <= from : *head < from)
		return listing->backward;

	log_start_find(&listing->start_scan, partition_id, &start);
	ends = {start.offset, head->offset, true, head->at};
	with_row_context(listing->per_message, [&] {
		/* messages of the same time are in the order of their partitions */
		before = log_before_time(&listing->positions, partition_id, &ends,
								 partition_id < from.partition_id ? from.at + 1 : from.at, listing->snapshot);
	});
	if (listing->backward)
		return before >= ends.first && seek(listing, partition_id, before, true, head);
	return seek(listing, partition_id, before + 1, false, head);
}

/* May another message be examined? If not, ends the listing, which would go on at this place. */
bool
may_go_on(Listing *listing, const Place &next)
{
	if (!listing->page.is_full() && listing->page.examined < listing->page.max_examined)
		return true;
	if (!listing->page.is_full())
		(void) page_stop_early(listing->fcinfo, &listing->page,
							   resume_after(listing, {next.at, next.partition_id, next.offset - listing->step()}));
	listing->is_over = true;
	return false;
}

/* Read the segment in the scan's slot from the head on, and move that. Returns false at the end of the partition. */
bool
read_head(Listing *listing, const PartitionRow *partition, Place *head)
{
	const bool backward = listing->backward;
	LogReader segment;
	int64 offset;

	log_reader_take(&segment, listing->segment_scan.slot);
	offset = browse_segment(listing, &segment, partition, backward ? segment.base : head->offset,
							backward ? head->offset : segment.end, backward);
	listing->is_over = listing->page.is_full();
	return !listing->is_over && seek(listing, head->partition_id, offset + listing->step(), backward, head);
}

void
list_by_partition(Listing *listing, const Place *after)
{
	browse_each_partition(listing, after != nullptr ? after->partition_id : 0, [&](const PartitionRow *partition) {
		const bool resumes = after != nullptr && partition->partition_id == after->partition_id;
		const int64 examined = listing->page.examined;
		Place head;
		bool found =
			may_go_on(listing, {MIN_TIMESTAMP, partition->partition_id, 0}) &&
			find_head(listing, partition->partition_id, resumes ? Max(*after, listing->from) : listing->from, &head);

		while (found && head < listing->end && may_go_on(listing, head))
			found = read_head(listing, partition, &head);
		/* a partition that has nothing to examine counts as one message */
		listing->page.examined = Max(listing->page.examined, examined + 1);
		return !listing->is_over;
	});
}

/* Add a partition to the round. If that has too many, it loses its last head, and ends there. */
void
add_head(Listing *listing, int64 partition_id)
{
	const auto last_on_top = [&](const Place &a, const Place &b) { return listing->precedes(a, b); };
	LocalArray<Place> *heads = &listing->heads;
	Place head;

	listing->probed++;
	if (!find_head(listing, partition_id, listing->from, &head) || !listing->precedes(head, listing->limit))
		return;
	heads->append(head);
	std::push_heap(heads->begin(), heads->end(), last_on_top);
	if (heads->count > listing->max_heads)
	{
		std::pop_heap(heads->begin(), heads->end(), last_on_top);
		listing->limit = heads->items[--heads->count];
	}
}

/* Begin a round with the partitions that the push feed lists, and end it where others could matter. False if it cannot. */
bool
add_recent_heads(Listing *listing, LocalArray<int64> *ids)
{
	TimestampTz complete_after;

	if (listing->width < min_wide || !push_feed_recent(listing->queue.queue_id, listing->from.at, &complete_after, ids))
		return false;
	if (listing->backward)
		listing->limit = std::max(listing->limit, {complete_after, PG_INT64_MAX, 0});
	std::sort(ids->begin(), ids->end());
	for (const int64 id : std::span(ids->begin(), std::unique(ids->begin(), ids->end())))
		add_head(listing, id);
	return true;
}

bool
use_partition(Listing *listing, int64 partition_id)
{
	MemoryContext caller;
	PartitionRow row;
	bool found;

	if (listing->partition.partition_id == partition_id)
		return true;
	MemoryContextReset(listing->per_partition);
	caller = MemoryContextSwitchTo(listing->per_partition);
	found = browse_find_partition(listing, partition_id, &row);
	MemoryContextSwitchTo(caller);
	listing->partition = found ? row : PartitionRow{};
	return found;
}

void
merge_heads(Listing *listing)
{
	const auto first_on_top = [&](const Place &a, const Place &b) { return listing->precedes(b, a); };
	LocalArray<Place> *heads = &listing->heads;

	/* a sorted array is a heap */
	std::sort(heads->begin(), heads->end(), [&](const Place &a, const Place &b) { return listing->precedes(a, b); });
	while (heads->count > 0 && !listing->is_over && may_go_on(listing, heads->items[0]))
	{
		Place *head = heads->end() - 1;

		std::pop_heap(heads->begin(), heads->end(), first_on_top);
		if (use_partition(listing, head->partition_id) && seek(listing, head->partition_id, head->offset, true, head) &&
			read_head(listing, &listing->partition, head) && listing->precedes(*head, listing->limit))
			std::push_heap(heads->begin(), heads->end(), first_on_top);
		else
			heads->count--;
	}
}

void
list_by_time(Listing *listing)
{
	ListPage *page = &listing->page;
	const int64 useful = listing->filter.is_given ? page->max_examined : page->max_rows;
	LocalArray<int64> ids = {};

	listing->max_heads = (int) Min(Max(useful, 64), Min((int64) work_mem * 1024 / (int64) sizeof(Place), 1 << 24));
	listing->per_partition = AllocSetContextCreate(CurrentMemoryContext, "queen partition", ALLOCSET_DEFAULT_SIZES);

	while (!listing->is_over && listing->precedes(listing->from, listing->end) && may_go_on(listing, listing->from))
	{
		listing->limit = listing->end;
		listing->probed = 0;
		if (!add_recent_heads(listing, &ids))
			browse_each_partition(listing, 0, [&](const PartitionRow *partition) {
				add_head(listing, partition->partition_id);
				return true;
			});
		merge_heads(listing);
		/* only now, so that each call gets somewhere */
		page->examined += listing->probed;
		Assert(listing->precedes(listing->from, listing->limit));
		listing->from = listing->limit;
	}
}

Order
order_argument(FunctionCallInfo fcinfo)
{
	const char *given;

	require_argument(fcinfo, arg_order_by, "order_by");
	given = text_to_cstring(PG_GETARG_TEXT_PP(arg_order_by));
	if (strcmp(given, "newest") == 0)
		return Order::newest;
	if (strcmp(given, "oldest") == 0)
		return Order::oldest;
	if (strcmp(given, "partition") != 0)
		raise_invalid(errmsg("invalid order_by \"%s\"", excerpt(given)),
					  errhint("Valid values are newest, oldest, and partition."));
	return Order::partition;
}

/* The place that follows the argument "after". Returns false if that is null. */
bool
after_argument(const Listing *listing, Place *place)
{
	int64 numbers[4];

	if (!position_argument(listing->fcinfo, arg_after, (char) listing->order, numbers))
		return false;
	*place = {numbers[0], numbers[1], numbers[2]};
	if (numbers[3] != listing->page.selection || !IS_VALID_TIMESTAMP(place->at) || place->partition_id <= 0 ||
		place->offset < -1 || place->offset == PG_INT64_MAX)
		raise_bad_position(listing->fcinfo, arg_after);
	place->offset += listing->step();
	return true;
}

} // namespace

/*
 * queen.list_messages(queue, max_rows, partition, since, until, message_ids, containing, headers, matching, vars,
 * order_by, after, max_examined) returns setof (partition, msg_offset, message_id, message, payload, headers,
 * enqueued_at, resume_after)
 */
SQL_FUNCTION(queen_list_messages)
{
	const Name queue = queue_argument(fcinfo, Right::consumer);
	/* no partition has the id 0, so these precede all messages of their time */
	const Place since = {PG_ARGISNULL(arg_since) ? DT_NOBEGIN : PG_GETARG_TIMESTAMPTZ(arg_since), 0, 0};
	const Place until = {PG_ARGISNULL(arg_until) ? DT_NOEND : PG_GETARG_TIMESTAMPTZ(arg_until), 0, 0};
	Listing listing = {};
	Place after;
	bool has_after;

	if (until < since)
		raise_invalid(errmsg("since must not be later than until"));
	listing.fcinfo = fcinfo;
	listing.put = put_message;
	listing.page = page_arguments(fcinfo, arg_max_rows, arg_max_examined);
	listing.filter = filter_arguments(
		fcinfo, {arg_message_ids, arg_partition, no_argument, arg_containing, arg_headers, arg_matching, arg_vars});
	listing.order = order_argument(fcinfo);
	listing.backward = listing.order == Order::newest;
	listing.from = listing.backward ? until : since;
	listing.end = listing.backward ? since : until;
	listing.page.selection = selection_hash(fcinfo, 1);
	has_after = after_argument(&listing, &after);

	InitMaterializedSRF(fcinfo, 0);
	browse_lock();
	browse_open(&listing, queue, register_latest_snapshot());
	if (listing.order == Order::partition)
		list_by_partition(&listing, has_after ? &after : nullptr);
	else
	{
		if (has_after && listing.precedes(listing.from, after))
			listing.from = after;
		list_by_time(&listing);
	}
	browse_close(&listing);
	return (Datum) 0;
}

} // namespace queen
