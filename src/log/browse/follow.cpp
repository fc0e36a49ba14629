/*
 * follow.cpp: queen.follow. README.md explains its position.
 *
 * Raises. Locks only tables, and works on a standby.
 */

#include "log/browse/browse.h"
#include "log/browse/moment.h"
#include "log/segments/segment_rows.h"
#include "message/printable.h"
#include "server/calls/result_rows.h"
#include "server/calls/uuids.h"
#include "server/memory/row_context.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

enum Argument : int
{
	follow_arg_partition = 1,
	follow_arg_containing,
	follow_arg_headers,
	follow_arg_matching,
	follow_arg_vars,
	follow_arg_after,
	follow_arg_max_rows,
	follow_arg_max_examined,
};

constexpr char position_kind = 'F';
constexpr int64 no_offset = -1;

/* A partition that has been returned only up to before an offset. */
struct Held
{
	int64 partition_id;
	int64 offset;
};

/* Each partition has been returned up to its last segment that was committed at a moment, unless it is held. */
struct Position
{
	int64 name_hash;
	int64 storage; /* transaction ids mean nothing in a copy of the table */
	int64 log_id;
	Moment done;
	int64 next_partition; /* if it is not 0, the partitions before it have been returned up to the goal */
	Moment goal;
	LocalArray<Held> held; /* by partition_id */
};

struct Following : Browse
{
	Moment now;
	Position position;
	LocalArray<Held> held; /* of the partitions that this pass has been through */
	bool missed;
	RowSort sort;
	MemoryContext per_partition;
};

/* The position of a statement that this session repeats. */
struct KeptPosition
{
	uint64 key;
	char *text;
};
constinit LocalHash<KeptPosition, uint64> kept_positions = {};

/* ---- the position as text ---- */

/* Call number(&n) for all that a position consists of, and count(&array) before the items of an array. */
template <typename Number, typename Count>
void
each_number(Position *position, Number number, Count count)
{
	const auto moment = [&](Moment *which) {
		for (int64 *each : {&which->xmax, &which->at, &which->mark.epoch, &which->mark.position})
			number(each);
		count(&which->running);
		for (int64 &xid : which->running)
			number(&xid);
	};

	for (int64 *each : {&position->name_hash, &position->storage, &position->log_id, &position->next_partition})
		number(each);
	moment(&position->done);
	if (position->next_partition != 0)
		moment(&position->goal);
	count(&position->held);
	for (Held &held : position->held)
	{
		number(&held.partition_id);
		number(&held.offset);
	}
}

/* These numbers come last, and are missing in the positions of version 1.2. */
template <typename Number>
void
each_origin_number(Position *position, Number number)
{
	for (Moment *moment : {&position->done, &position->goal})
		if (moment == &position->done || position->next_partition != 0)
			for (int64 *each : {&moment->wal.timeline, &moment->wal.lsn, &moment->server_run, &moment->newest_push})
				number(each);
}

char *
position_to_text(Position *position)
{
	StringInfoData out;
	const auto number = [&](const int64 *n) { appendStringInfo(&out, ":%llx", (unsigned long long) *n); };

	initStringInfo(&out);
	appendStringInfoChar(&out, position_kind);
	each_number(position, number, [&](const auto *array) { appendStringInfo(&out, ":%x", array->count); });
	each_origin_number(position, number);
	return out.data;
}

bool
is_sound(const Moment *moment)
{
	return IS_VALID_TIMESTAMP(moment->at) && std::is_sorted(moment->running.begin(), moment->running.end());
}

/* Callers may have written anything. Returns false unless it is a position. */
bool
position_from_text(const char *text, Position *position)
{
	const int64 length = (int64) strlen(text);
	bool ok = *text == position_kind;
	const char *rest = ok ? text + 1 : text;
	const auto number = [&](int64 *n) {
		char *end;

		ok = ok && *rest == ':' && isxdigit((unsigned char) rest[1]) != 0;
		*n = ok ? (int64) strtoull(rest + 1, &end, 16) : 0;
		ok = ok && *n >= 0;
		if (ok)
			rest = end;
	};

	*position = {};
	each_number(position, number, [&](auto *array) {
		int64 count;

		number(&count);
		ok = ok && count < length / 2;
		while (ok && count-- > 0)
			array->append({});
	});
	position->done.newest_push = position->done.at;
	position->goal.newest_push = position->goal.at;
	if (*rest != '\0')
		each_origin_number(position, number);
	return ok && *rest == '\0' && is_sound(&position->done) && is_sound(&position->goal) &&
		   (position->next_partition == 0 || position->goal.xmax >= position->done.xmax) &&
		   std::adjacent_find(position->held.begin(), position->held.end(), [](const Held &a, const Held &b) {
			   return a.partition_id >= b.partition_id;
		   }) == position->held.end();
}

/* ---- reading ---- */

void
note_missed(Following *following, const char *detail)
{
	if (!following->missed)
		ereport(WARNING, (errmsg("the follower of queue \"%s\" may have missed messages", following->queue.name),
						  errdetail("%s", detail)));
	following->missed = true;
}

void
note_deleted(Following *following, const PartitionRow *partition, const LogStart *start)
{
	note_missed(following, psprintf("Partition \"%s\" has been deleted up to offset %lld.", partition->name,
									(long long) (start->offset - 1)));
}

void
put_followed(Browse *browse, const SelectedMessage *message)
{
	const FrameDatums *parts = &message->parts;
	const bool nulls[] = {false, false, false, parts->message_null, parts->payload_null, parts->headers_null, false,
						  true,	 true,	false};
	Datum json = parts->message;

	if (!parts->headers_null)
		stored_check_printable(stored_value(parts->headers, ValueForm::jsonb), uuid_from_datum(parts->message_id));
	if (!parts->message_null && !parts->message_is_text)
	{
		stored_check_printable(stored_value(json, ValueForm::jsonb), uuid_from_datum(parts->message_id));
		json = CStringGetTextDatum(DatumGetCString(DirectFunctionCall1(jsonb_out, json)));
	}
	((Following *) browse)
		->sort.put({CStringGetTextDatum(message->partition->name), Int64GetDatum(message->offset), parts->message_id,
					json, parts->payload, parts->headers, TimestampTzGetDatum(message->enqueued_at), 0, 0,
					TimestampTzGetDatum(message->created_at)},
				   nulls);
}

const Held *
held_from(const Position *position, int64 partition_id)
{
	return std::lower_bound(position->held.begin(), position->held.end(), partition_id,
							[](const Held &held, int64 id) { return held.partition_id < id; });
}

/* Find what the pass is to return of a partition: the offsets [from, to). */
void
find_range(Following *following, const PartitionRow *partition, int64 *from, int64 *to)
{
	const Position *position = &following->position;
	const Held *held = held_from(position, partition->partition_id);
	const bool is_held = held != position->held.end() && held->partition_id == partition->partition_id;
	IndexScan *scan = &following->segment_scan;
	const auto has_segment = [&](const Moment *moment) {
		bool in_doubt = false;
		const bool has = moment_has_segment(moment, &following->now, &following->segments, scan->slot, &in_doubt);

		if (in_doubt && moment == &position->done)
			note_missed(following, psprintf("Partition \"%s\" has been rewritten at its position.", partition->name));
		return has;
	};
	LogStart start;

	*from = is_held ? held->offset : no_offset;
	*to = no_offset;
	index_scan_start(scan, {partition->partition_id});
	while ((*from == no_offset || *to == no_offset) && index_scan_next(scan, BackwardScanDirection))
	{
		if (*to == no_offset && has_segment(&position->goal))
			*to = slot_int8(scan->slot, segment_col_end_offset) + 1;
		if (*from == no_offset && has_segment(&position->done))
		{
			*from = slot_int8(scan->slot, segment_col_end_offset) + 1;
			/* the position may hold this offset, which a crash must not free again */
			if (*from < *to)
				flush_commit_of(scan->slot);
		}
	}
	if (*from != no_offset && !is_held)
		return;
	log_start_find(&following->start_scan, partition->partition_id, &start);
	if (is_held ? start.offset > *from : start.last_created_at > position->done.at)
		note_deleted(following, partition, &start);
	*from = Max(*from, start.offset);
}

/* Returns false if the call must stop in this partition. */
bool
read_partition(Following *following, const PartitionRow *partition, int64 *from, int64 to)
{
	const ListPage *page = &following->page;
	ReadResult result = ReadResult::segment;
	LogReader reader;
	bool has_room = true;

	log_reader_open(&reader, &following->segments, partition->partition_id, *from);
	while (*from < to && (has_room = !page->is_full() && page->examined < page->max_examined))
	{
		if (reader.want == *from)
			result = log_reader_next(&reader);
		if (result != ReadResult::segment || reader.base > *from)
		{
			LogStart start;

			/* the reader has a later snapshot than find_range */
			log_start_read(partition->partition_id, &start);
			if (start.offset > *from)
				note_deleted(following, partition, &start);
			if (result == ReadResult::behind_push)
				break;
			*from = result == ReadResult::end ? to : reader.base;
		}
		if (*from >= to)
			break;
		flush_commit_of(reader.scan.slot);
		*from = browse_segment(following, &reader, partition, *from, reader.end, false) + 1;
	}
	log_reader_close(&reader);
	return has_room;
}

/* The same, and holds the partition unless it has been returned up to the goal. */
bool
follow_partition(Following *following, const PartitionRow *partition)
{
	int64 from;
	int64 to;
	bool goes_on;

	if (following->page.examined >= following->page.max_examined)
	{
		following->position.next_partition = partition->partition_id;
		return false;
	}
	with_row_context(following->per_partition, [&] {
		find_range(following, partition, &from, &to);
		/* a partition without news counts as one message */
		following->page.examined += from >= to;
		goes_on = from >= to || read_partition(following, partition, &from, to);
	});
	if (from < to)
		following->held.append({partition->partition_id, from});
	if (!goes_on)
		following->position.next_partition = partition->partition_id;
	return goes_on;
}

/* The sorted ids of the partitions that may have news, with repetitions. Returns false if all may. */
bool
find_candidates(const Following *following, LocalArray<int64> *ids)
{
	const Position *position = &following->position;

	/* the feed costs a step for each transaction since the last call, and a partition costs several */
	if (following->width < min_wide || (position->goal.xmax - position->done.xmax) / 4 > following->width ||
		!moment_pushes_between(&position->done, &position->goal, following->queue.queue_id, ids))
		return false;
	for (const Held &held : position->held)
		ids->append(held.partition_id);
	std::sort(ids->begin(), ids->end());
	return true;
}

/* Take the position to its goal. Returns false if the call must stop before. */
bool
pass(Following *following)
{
	Position *position = &following->position;
	const int64 first = position->next_partition;
	LocalArray<int64> ids = {};

	following->held = {};
	for (const Held &held : std::span<const Held>(position->held.begin(), held_from(position, first)))
		following->held.append(held);
	position->next_partition = 0;
	if (find_candidates(following, &ids))
	{
		for (const int64 id : std::span(ids.begin(), std::unique(ids.begin(), ids.end())))
		{
			PartitionRow row;

			if (id >= first && browse_find_partition(following, id, &row) && !follow_partition(following, &row))
				break;
		}
	}
	else
		browse_each_partition(following, first,
							  [&](const PartitionRow *row) { return follow_partition(following, row); });

	if (position->next_partition == 0)
		position->done = position->goal;
	else
		for (const Held &held :
			 std::span<const Held>(held_from(position, position->next_partition), position->held.end()))
			/* the pass may have begun the partition at which it stopped */
			if (following->held.count == 0 || following->held.end()[-1].partition_id < held.partition_id)
				following->held.append(held);
	position->held = following->held;
	return position->next_partition == 0;
}

/* ---- the call ---- */

Position
present_position(const Following *following)
{
	const uint64 storage[] = {GetSystemIdentifier(), MyDatabaseId, own_install_id(),
							  following->segments.table->rd_rel->relfilenode};
	const char *name = following->queue.name;
	Position position = {};

	position.name_hash = hash_bytes((const unsigned char *) name, (int) strlen(name));
	position.storage = hash_bytes((const unsigned char *) storage, sizeof(storage));
	position.log_id = following->queue.log_id;
	position.done = following->now;
	return position;
}

/* Go on at a position of an earlier call, as far as it still means something. */
void
resume(Following *following, const char *text)
{
	const Position present = following->position;
	Position *position = &following->position;

	if (!position_from_text(text, position) || position->name_hash != present.name_hash)
		raise_bad_position(following->fcinfo, follow_arg_after);
	if (position->storage != present.storage || present.done.xmax - position->done.xmax > PG_INT32_MAX)
	{
		note_missed(following, "Its position is from before a restore or a rewrite of the table, or too old.");
		position->storage = present.storage;
		for (Moment *moment : {&position->done, &position->goal})
			moment_forget_ids(moment, &following->now);
	}
	for (Moment *moment : {&position->done, &position->goal})
	{
		if (moment_is_ahead(moment, &following->now))
			raise_wrong_state(errmsg("the position of the follower is ahead of this server"),
							  errhint("Wait until this standby has caught up, or begin again with after => 'now'."));
		if (moment_rejoin(moment, &following->now))
			note_missed(following, "A failover or a restore has taken the server back to before its position.");
	}
	if (position->log_id != present.log_id)
	{
		note_missed(following, "The queue has been purged, or dropped and created again.");
		position->log_id = present.log_id;
		position->next_partition = 0;
		position->held = {};
	}
	/* a partition that has expired leaves no trace of its messages */
	if (setting_partition_expiry > 0 &&
		(present.done.at - position->done.at) / USECS_PER_SEC >= setting_partition_expiry)
		note_missed(following, "Its position is older than queen.partition_expiry.");
}

/* Statements that select different messages have a position each. */
KeptPosition *
kept_position(FunctionCallInfo fcinfo)
{
	uint64 key = hash_bytes(setting_tenant()->data, UUID_LEN);

	for (int argno = 0; argno <= follow_arg_vars; argno++)
		key = hash_combine64(key, PG_ARGISNULL(argno) ? 0 : datum_image_hash(PG_GETARG_DATUM(argno), false, -1));
	if (kept_positions.table == nullptr)
		kept_positions.create("queen followers", TopMemoryContext);
	return kept_positions.enter(key);
}

/*
 * Rows are found partition by partition, but read more easily in the order of their times. The key is an extra column with
 * the segment's created_at, because enqueued_at can fall within a partition after the clock was set back.
 */
void
sort_open(RowSort *sort, TupleDesc result)
{
	const AttrNumber extra = (AttrNumber) (result->natts + 1);
	TupleDesc desc = CreateTemplateTupleDesc(extra);
	AttrNumber columns[] = {extra, 1, 2};
	Oid operators[] = {Int8LessOperator, TextLessOperator, Int8LessOperator};
	Oid collations[] = {InvalidOid, C_COLLATION_OID, InvalidOid};
	bool nulls_first[] = {false, false, false};

	for (AttrNumber column = 1; column < extra; column++)
		TupleDescCopyEntry(desc, column, result, column);
	TupleDescInitEntry(desc, extra, nullptr, INT8OID, -1, 0);
	TupleDescFinalize(desc);
	sort->state =
		tuplesort_begin_heap(desc, 3, columns, operators, collations, nulls_first, work_mem, nullptr, TUPLESORT_NONE);
	sort->input = MakeSingleTupleTableSlot(desc, &TTSOpsVirtual);
}

/* Put what has been committed since the position. Returns false if the call must stop before the present. */
bool
catch_up(Following *following)
{
	const ReturnSetInfo *set = (ReturnSetInfo *) following->fcinfo->resultinfo;
	bool is_current;

	following->per_partition = AllocSetContextCreate(CurrentMemoryContext, "queen partition", ALLOCSET_DEFAULT_SIZES);
	sort_open(&following->sort, set->setDesc);
	is_current = following->position.next_partition == 0 || pass(following);
	if (is_current)
	{
		following->position.goal = following->now;
		is_current = pass(following);
	}
	/* the passes may have flushed commits */
	if (!RecoveryInProgress())
		following->position.done.wal = following->position.goal.wal = wal_point_take();
	tuplesort_performsort(following->sort.state);
	following->sort.drain([&](TupleTableSlot *slot) {
		slot_getallattrs(slot);
		tuplestore_putvalues(set->setResult, set->setDesc, slot->tts_values, slot->tts_isnull);
	});
	return is_current;
}

} // namespace

/*
 * queen.follow(queue, partition, containing, headers, matching, vars, after, max_rows, max_examined) returns setof
 * (partition, msg_offset, message_id, message, payload, headers, enqueued_at, missed, resume_after)
 */
SQL_FUNCTION(queen_follow)
{
	const Name queue = queue_argument(fcinfo, Right::consumer);
	Following following = {};
	KeptPosition *kept = nullptr;
	const char *after;
	char *position;

	following.fcinfo = fcinfo;
	following.put = put_followed;
	following.keeps_text = true;
	following.page = page_arguments(fcinfo, follow_arg_max_rows, follow_arg_max_examined);
	following.filter = filter_arguments(fcinfo, {no_argument, follow_arg_partition, no_argument, follow_arg_containing,
												 follow_arg_headers, follow_arg_matching, follow_arg_vars});
	InitMaterializedSRF(fcinfo, 0);
	browse_lock();
	/* the moment comes first, so that it has no message of a log that replaces the one that we find */
	browse_open(&following, queue, moment_take(&following.now));
	following.position = present_position(&following);
	if (PG_ARGISNULL(follow_arg_after))
		kept = kept_position(fcinfo);
	after = kept != nullptr ? kept->text : text_to_cstring(PG_GETARG_TEXT_PP(follow_arg_after));

	if (after == nullptr)
		ereport(NOTICE, (errmsg("following queue \"%s\" from now on", following.queue.name),
						 errhint("Repeat the statement in this session, for example with psql's \\watch.")));
	else if (strcmp(after, "now") != 0)
	{
		resume(&following, after);
		if (!catch_up(&following) && kept != nullptr)
			ereport(NOTICE, (errmsg("the follower of queue \"%s\" is behind", following.queue.name),
							 errhint("The next call goes on. To keep up, raise max_rows or select fewer messages.")));
	}
	browse_close(&following);

	position = position_to_text(&following.position);
	if (kept == nullptr)
		put_row(fcinfo, {nullptr, nullptr, nullptr, nullptr, nullptr, nullptr, nullptr,
						 following.missed || following.corrupt > 0, position});
	else
	{
		char *copy = MemoryContextStrdup(TopMemoryContext, position);

		if (kept->text != nullptr)
			pfree(kept->text);
		kept->text = copy;
	}
	return (Datum) 0;
}

} // namespace queen
