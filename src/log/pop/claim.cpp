/*
 * claim.cpp: the claim core. See claim.h.
 *
 * Raises. Locks: the cursor's row, without waiting, to the transaction's end. Runs in backends.
 */
#include "log/pop/claim.h"

#include "log/catalog/partition_cache.h"
#include "log/pop/bury.h"
#include "log/pop/leases.h"
#include "log/pop/window.h"
#include "log/segments/replay.h"
#include "log/segments/segment_times.h"
#include "log/segments/tail_cache.h"
#include "message/failed_deliveries.h"
#include "queue/consumers.h"
#include "queue/event_counts.h"
#include "queue/node.h"

namespace queen
{

namespace
{

enum class ClaimStep
{
	take,	 /* nothing stands in the way so far */
	give_up, /* the candidate has its verdict */
	again,	 /* the row changed since the snapshot */
};

/* A claim under way. */
struct Claim
{
	ClaimTables *tables;
	const ClaimRequest *request;
	Candidate *candidate;
	Retries retries;
	const PopSink *sink; /* null in claim_look */
	Cursor cursor;
	bool is_new; /* the cursor has no row yet */
	Snapshot snapshot;
	LogReader &reader = tables->reader;
	int64 passed;			   /* the last message before the head that is erased or for other groups, or -1 */
	int64 head;				   /* -1: there are only such messages */
	int32 deliveries;		   /* of the head, before this one */
	int32 aborted;			   /* of these, the ones that rolled back and are not in the cursor's row */
	TimestampTz backoff_until; /* if not 0, the claim only blocks the cursor until then */
};

ClaimStep
give_up(Claim *claim, Verdict verdict)
{
	claim->candidate->verdict = verdict;
	return ClaimStep::give_up;
}

ClaimStep
not_before(Claim *claim, Verdict verdict, TimestampTz until)
{
	claim->candidate->until = until;
	return give_up(claim, verdict);
}

/* The group has no cursor in this partition yet, so it is at its starting point. */
ClaimStep
look_at_start(Claim *claim, Snapshot snapshot)
{
	ClaimTables *tables = claim->tables;
	const GroupRow *group = claim->request->group;
	const int64 partition_id = claim->candidate->partition_id;
	PartitionEnds ends;

	claim->is_new = true;
	if (!tables->positions_open)
	{
		log_positions_open(&tables->positions, &tables->segments, &tables->cursors);
		tables->positions_open = true;
	}
	log_ends(&tables->positions, partition_id, snapshot, &ends);
	/* every walk visits an idle partition: its newest segment alone shows that all of it precedes the start */
	if (group->has_start && (!ends.any || ends.newest_at < group->start_at) &&
		log_surely_empty_after(&tables->segments, partition_id, ends.last))
		return give_up(claim, Verdict::empty);
	claim->cursor.committed = group_start_in(&tables->positions, partition_id, group, &ends, snapshot, true);
	replay_begin(&claim->cursor, ends.last);
	return ClaimStep::take;
}

/* Read the cursor and decide from it alone whether the partition is available. */
ClaimStep
look_at_cursor(Claim *claim)
{
	TimestampTz now;

	claim->cursor = {};
	claim->is_new = claim->candidate->retry = false;
	switch (era_seek(&claim->tables->cursors, {claim->candidate->partition_id, claim->request->group->group_id},
					 claim->snapshot))
	{
		case EraSeek::running:
			return give_up(claim, Verdict::locked);
		case EraSeek::stale:
			return ClaimStep::again;
		case EraSeek::absent:
			return look_at_start(claim, claim->snapshot);
		case EraSeek::found:
			break;
	}
	cursor_read(&claim->tables->cursors, &claim->cursor);
	claim->candidate->own = row_is_own(claim->tables->cursors.scan.slot);
	if (claim->candidate->own &&
		failed_delivery_buried(RelationGetRelid(claim->tables->segments.table), claim->candidate->partition_id,
							   claim->request->group->group_id))
		return give_up(claim, Verdict::none);
	now = GetCurrentTimestamp();
	if (claim->cursor.leased && claim->cursor.lease_until > now)
		return not_before(claim, Verdict::leased, claim->cursor.lease_until);
	if (claim->cursor.leased && delivery_is_no_attempt(claim->cursor.tag))
	{
		cursor_uncount_delivery(&claim->cursor);
		claim->cursor.leased = false;
	}
	if (!cursor_awaits_retry(&claim->cursor, claim->candidate->partition_id, now))
		return ClaimStep::take;
	claim->candidate->retry = claim->cursor.attempts > 0;
	return not_before(claim, Verdict::deferred, claim->cursor.blocked_until);
}

/* Until when the queue's options defer the reader's current segment. */
TimestampTz
deferred_until(const Claim *claim)
{
	const int64 delay = claim->request->queue->options.delayed_processing;

	if (delay == 0)
		return DT_NOBEGIN;

	const TimestampTz pushed_by = segment_pushed_by(&claim->tables->segments, claim->candidate->partition_id,
													claim->reader.base, claim->reader.pushed_at);

	/* the next push or the clean-up will date it */
	return (pushed_by != DT_NOEND ? pushed_by : GetCurrentTimestamp() + USECS_PER_SEC) + delay;
}

/*
 * The same for the head, which may also wait for a window. The window ends by the age of the head: by that of the
 * newest message it would never end in a busy partition.
 */
TimestampTz
head_deferred_until(const Claim *claim)
{
	const int64 window = claim->request->queue->options.window_buffer;
	const TimestampTz ends_at = claim->reader.pushed_at + window;
	TimestampTz newest;
	int64 end;

	if (window == 0 || window_has_ended(&claim->cursor, claim->head))
		return deferred_until(claim);
	/* a head from the future has an unknown age: the clock was set back */
	if (const TimestampTz now = GetCurrentTimestamp(); ends_at <= now || claim->reader.pushed_at > now)
		return deferred_until(claim);
	if (log_newest(&claim->tables->segments, claim->candidate->partition_id, &newest, &end))
	{
		if (end - claim->cursor.committed >= claim->request->queue->options.window_batch)
			return deferred_until(claim);
		claim->candidate->waiting = (uint32) Max(end - claim->cursor.committed, 0);
	}
	return Max(ends_at, deferred_until(claim));
}

/* Find the head, skipping erased messages, and copies that are for other groups or that a replay leaves out. */
ReadResult
find_head(Claim *claim)
{
	ReadResult result = log_reader_next(&claim->reader);

	while (result == ReadResult::segment)
	{
		const int64 first = segment_head_for(&claim->reader, claim->request->group->name, &claim->cursor);

		if (first <= claim->reader.end)
		{
			claim->head = first;
			break;
		}
		CHECK_FOR_INTERRUPTS();
		claim->passed = claim->reader.end;
		result = log_reader_next(&claim->reader);
	}
	return result;
}

/* Give up if the end of the head's last delivery is still being counted. */
ClaimStep
look_at_failures(Claim *claim)
{
	const CacheKey key = {RelationGetRelid(claim->tables->segments.table), claim->candidate->partition_id,
						  claim->request->group->group_id};

	if (claim->head < 0 || failed_delivery_is_settled(&key, claim->head, claim->candidate->own, claim->aborted))
		return ClaimStep::take;
	return not_before(claim, Verdict::deferred, GetCurrentTimestamp() + failed_delivery_settling);
}

/*
 * Must the head, which was delivered before, be the only delivery of its call? It need not if its failure was reported,
 * and the caller is a worker or a handler, which report on each lease. A handler's last attempt must not risk another's failure.
 */
bool
must_be_alone(const Claim *claim)
{
	const PopSink *sink = claim->sink;
	const bool is_worker = sink != nullptr && sink->arrays != nullptr && sink->arrays->worker != nullptr;

	if (claim->aborted > 0 || cursor_crashes(&claim->cursor, claim->head) > 0 ||
		(!is_worker && (sink == nullptr || sink->handler == nullptr)))
		return true;
	return claim->deliveries + (is_worker ? 0 : 1) >= claim->request->queue->options.max_deliveries;
}

/* Can the head, which is in the reader's current segment, be taken now? */
ClaimStep
look_at_head(Claim *claim)
{
	Candidate *candidate = claim->candidate;
	TimestampTz until;

	Assert(claim->reader.base <= claim->head && claim->head <= claim->reader.end);
	/* the head must not inherit the error of a message that is gone */
	if (claim->cursor.attempt_offset < claim->head)
		claim->cursor.last_error = nullptr;
	claim->aborted = cursor_add_failures(RelationGetRelid(claim->tables->segments.table), candidate->partition_id,
										 claim->request->group->group_id, claim->head, candidate->own, &claim->cursor);
	claim->deliveries = cursor_deliveries(&claim->cursor, claim->head);
	candidate->retry = claim->deliveries > 0;
	if (claim->aborted > 0 && claim->cursor.blocked_until > GetCurrentTimestamp())
		return not_before(claim, Verdict::deferred, claim->cursor.blocked_until);
	until = head_deferred_until(claim);
	/* a group's start is stored with it, so a partition that is deferred before it has a cursor loses nothing */
	if (until > GetCurrentTimestamp())
		return not_before(claim, Verdict::deferred, until);
	if (!candidate->retry)
		return ClaimStep::take;
	if (claim->aborted == 0)
		claim->backoff_until = cursor_crash_backoff(&claim->cursor, claim->head, &claim->request->queue->options);
	candidate->passed =
		claim->backoff_until == 0 && claim->retries < (must_be_alone(claim) ? Retries::any : Retries::shared);
	return candidate->passed ? give_up(claim, Verdict::none) : ClaimStep::take;
}

/* Find the head, or at least messages to skip. */
ClaimStep
look_at_log(Claim *claim)
{
	const Candidate *candidate = claim->candidate;
	ReadResult result;

	claim->head = claim->passed = -1;
	claim->backoff_until = 0;
	if (!candidate->likely &&
		log_surely_empty_after(&claim->tables->segments, candidate->partition_id, claim->cursor.committed))
		return give_up(claim, Verdict::empty);
	if (claim->tables->reader_open)
		log_reader_restart(&claim->reader, candidate->partition_id, claim->cursor.committed + 1, claim->snapshot);
	else
		log_reader_open(&claim->reader, &claim->tables->segments, candidate->partition_id, claim->cursor.committed + 1);
	claim->tables->reader_open = true;
	result = find_head(claim);
	if (result == ReadResult::segment)
		return look_at_head(claim);
	if (result != ReadResult::end)
		return give_up(claim, Verdict::behind_push);
	return claim->passed < 0 ? give_up(claim, Verdict::empty) : ClaimStep::take;
}

/* Look up the candidate's name if it has none. A deleted partition is empty. */
ClaimStep
find_name(Claim *claim)
{
	ClaimTables *tables = claim->tables;
	Candidate *candidate = claim->candidate;
	const Oid own = RelationGetRelid(tables->segments.table);
	const char *known;
	uint64 generation;
	PartitionRow partition;

	if (candidate->name != nullptr)
		return ClaimStep::take;
	known = partition_cache_find(own, candidate->partition_id);
	candidate->name =
		known != nullptr ? pstrdup(known) : tail_name_of(own, claim->request->queue->log_id, candidate->partition_id);
	if (candidate->name != nullptr)
		return ClaimStep::take;
	if (!tables->partitions_open)
		partition_table_open_by_id(&tables->partitions, AccessShareLock);
	tables->partitions_open = true;
	generation = names_generation();
	if (!partition_find_by_id(&tables->partitions, candidate->partition_id, &partition))
		return give_up(claim, Verdict::empty);
	candidate->name = partition.name;
	if (!partition.own)
		partition_cache_put(own, candidate->partition_id, partition.name, generation);
	return ClaimStep::take;
}

/* A node delivers nothing from a bucket that is moving. The move may be cancelled, so the partition is tried again. */
ClaimStep
look_at_bucket(Claim *claim)
{
	constexpr int64 retry = USECS_PER_SEC / 4;
	const char *queue = claim->request->queue->name;
	const char *partition;
	BucketState state;

	if (!is_node())
		return ClaimStep::take;
	node_check_current();
	if (find_name(claim) != ClaimStep::take)
		return ClaimStep::give_up;
	partition = claim->candidate->name;
	state = node_bucket_state(name_from_cstring(queue), name_from_cstring(partition));
	return state == BucketState::open ? ClaimStep::take
									  : not_before(claim, Verdict::deferred, GetCurrentTimestamp() + retry);
}

/* Lock the cursor, or begin to create it, without waiting. */
ClaimStep
lock_cursor(Claim *claim)
{
	if (claim->is_new)
		return era_create(&claim->tables->cursors) ? ClaimStep::take : give_up(claim, Verdict::locked);
	switch (era_lock(&claim->tables->cursors, false))
	{
		case EraLock::ok:
			return ClaimStep::take;
		case EraLock::changed:
			return ClaimStep::again;
		case EraLock::locked:
			break;
	}
	return give_up(claim, Verdict::locked);
}

void
store_cursor(Claim *claim)
{
	EraHandle *handle = &claim->tables->cursors;

	cursor_set_retention(&claim->cursor, claim->request->queue->options.completed_retention);
	cursor_store(handle, &claim->cursor);
	if (claim->is_new)
		era_insert_state(handle);
	else
		era_update(handle);
}

/* Move the cursor past an offset without delivering anything. */
void
skip_to(Claim *claim, int64 offset)
{
	claim->cursor.leased = false;
	cursor_advance(&claim->cursor, offset);
	if (claim->head >= 0)
		window_end(claim->request->queue, claim->candidate->partition_id, &claim->cursor);
	store_cursor(claim);
	claim->candidate->verdict = Verdict::took;
	claim->candidate->messages = 0;
	/* with a head, this is its burial; without, the reader has reached the end */
	claim->candidate->alone = claim->head >= 0;
	claim->candidate->drained = claim->head < 0;
}

/* Register a delivery or burial, so that the counts stay right if it rolls back. */
void
note_delivery(const Claim *claim, int64 delivered_to)
{
	const QueueOptions *options = &claim->request->queue->options;
	const int32 deliveries = claim->deliveries + 1;
	/* after the last delivery comes the burial, which need not wait */
	const int64 delay = deliveries < options->max_deliveries ? retry_delay_of(options, deliveries) : 0;

	if (claim->candidate->messages > 0 || claim->aborted > 0)
		failed_delivery_note(RelationGetRelid(claim->tables->segments.table), claim->candidate->partition_id,
							 claim->request->group->group_id, claim->head, delivered_to, claim->aborted, delay);
}

void
note_event(const Claim *claim, Event event, int64 amount)
{
	event_note_group(RelationGetRelid(claim->tables->segments.table), claim->request->queue->queue_id,
					 claim->request->group->group_id, event, (uint64) amount);
}

/* The head has used up its deliveries: move it to the dead letters. Nothing is delivered. */
void
bury_head(Claim *claim)
{
	const ClaimRequest *request = claim->request;
	LogBurial letter = {
		request->queue,	  claim->candidate->partition_id, claim->candidate->name, request->group->name, claim->head,
		claim->deliveries};

	Assert(claim->deliveries == 0 || claim->retries == Retries::any);
	letter.error = claim->cursor.attempt_offset == claim->head ? claim->cursor.last_error : nullptr;
	if (letter.error == nullptr)
		letter.error = cstring_to_text(claim->deliveries == 1
										   ? "delivered once and never acknowledged"
										   : psprintf("delivered %d times and never acknowledged", claim->deliveries));
	/* it may have been erased before we locked the cursor; from now on, queen.erase waits for us */
	if (log_count_messages(&claim->tables->segments, letter.partition_id, claim->head, claim->head) > 0)
	{
		log_bury(&letter, &claim->reader);
		note_event(claim, Event::dead, 1);
	}
	skip_to(claim, claim->head);
	note_delivery(claim, claim->head - 1);
}

/* Deliver up to limit messages from the head on; returns the last offset. */
int64
deliver(Claim *claim, int64 limit, const MessageOrigin *origin, const PopSink *sink)
{
	Candidate *candidate = claim->candidate;
	int64 last = claim->head;
	int64 tail;
	bool whole = true;
	bool corrupt = false;
	ReadResult next = ReadResult::segment;

	candidate->messages = 0;
	for (;;)
	{
		SegmentFrames frames;
		core::Frame frame;
		int64 offset;

		segment_frames_open(&frames, &claim->reader, Max(claim->head, claim->reader.base), origin->queue,
							origin->partition);
		while (candidate->messages < limit && segment_frames_next(&frames, &frame, &offset))
		{
			/* a lease covers consecutive messages */
			if (offset > claim->head &&
				replay_repeats(&claim->reader, origin->consumer_group, &claim->cursor, &frame, offset))
			{
				limit = candidate->messages;
				break;
			}
			if (sink->rows != nullptr)
				message_sink_put(sink->rows, origin, offset, claim->reader.pushed_at, &frame);
			else if (!lease_arrays_add(sink->arrays, offset, claim->reader.pushed_at, &frame))
			{
				limit = candidate->messages;
				break;
			}
			last = offset;
			candidate->messages++;
			if (sink->handler != nullptr)
				sink->handler->row_bytes += frame.payload.size() + frame.headers.size();
			if (worker_deliveries_are_full(sink->handler))
				limit = candidate->messages;
		}
		/* deliver whatever is readable; only a call that finds nothing else reports the damage */
		if (candidate->messages == 0)
			claim_tables_note_damage(claim->tables, &frames);
		corrupt = frames.trouble != nullptr;
		segment_frames_close(&frames);
		whole = last == claim->reader.end;
		tail = tail_peek(RelationGetRelid(claim->tables->segments.table), candidate->partition_id);
		if (whole && tail == last + 1)
			next = ReadResult::end;
		if (candidate->messages >= limit || corrupt || next == ReadResult::end)
			break;
		log_reader_expect(&claim->reader, limit - candidate->messages);
		next = log_reader_next(&claim->reader);
		if (next != ReadResult::segment)
			break;
		/* a lease covers consecutive messages */
		if (deferred_until(claim) > GetCurrentTimestamp() || !segment_is_for(&claim->reader, origin->consumer_group))
		{
			whole = false;
			break;
		}
		CHECK_FOR_INTERRUPTS();
	}
	/*
	 * Running pushes count, too, because nothing reports the commit of a prepared one. A tail that is too high only costs
	 * another visit.
	 */
	candidate->drained =
		whole && (next == ReadResult::end ||
				  (next == ReadResult::segment && tail == no_tail && !log_reader_has_more(&claim->reader) &&
				   log_surely_empty_after(&claim->tables->segments, candidate->partition_id, last)));
	return last;
}

void
take_claim(Claim *claim, int64 budget)
{
	const PopSink *sink = claim->sink;
	const ClaimRequest *request = claim->request;
	Candidate *candidate = claim->candidate;
	Cursor *cursor = &claim->cursor;
	WorkerDeliveries *worker = sink->arrays != nullptr ? sink->arrays->worker : nullptr;
	const int32 crashes = cursor_crashes(cursor, claim->head);
	MessageOrigin origin = {};
	core::Uuid lease = {};
	int64 last;

	/* the last delivery is followed by a burial */
	Assert(claim->deliveries < request->queue->options.max_deliveries);
	candidate->alone = candidate->retry && must_be_alone(claim);
	Assert(!candidate->alone || claim->retries == Retries::any);
	origin.queue = request->queue->name;
	origin.partition = candidate->name;
	origin.consumer_group = request->group->name;
	origin.attempt = claim->deliveries + 1;
	if (!request->auto_ack)
	{
		core::LeaseToken token;

		lease = lease_create(candidate->partition_id, request->group->group_id);
		(void) core::lease_token_unpack(lease, token);
		candidate->lease_number = token.nonce;
		consumer_note_lease(token.nonce);
		origin.lease = &lease;
		origin.lease_until = GetCurrentTimestamp() + request->lease_time;
	}
	candidate->until = origin.lease_until;
	/* redeliver one message at a time, so that a bad one cannot fail the others */
	last = deliver(claim, candidate->retry ? 1 : budget, &origin, sink);
	if (candidate->messages == 0)
	{
		candidate->verdict = Verdict::none;
		candidate->alone = false;
		/* finish what era_create began */
		if (claim->is_new)
			store_cursor(claim);
		return;
	}

	Assert(cursor->committed < claim->head && claim->head <= last);
	replay_end_letters(&claim->tables->segments, candidate->partition_id, request->group->name, cursor, last);
	cursor->blocked = false;
	cursor->leased = !request->auto_ack;
	if (request->auto_ack)
	{
		cursor_advance(cursor, last);
		if (candidate->retry)
			window_end(request->queue, candidate->partition_id, cursor);
		/* there was no lease, but this marks the cursor as used */
		cursor->has_last_lease = true;
	}
	else
	{
		cursor->batch_end = last;
		cursor->batch_count = (int32) candidate->messages;
		cursor->lease = lease;
		cursor->lease_until = origin.lease_until;
		cursor->attempt_offset = claim->head;
		cursor->attempts = origin.attempt;
		cursor->tag = new_delivery_tag(worker != nullptr ? worker : sink->handler, crashes, origin.attempt,
									   request->queue->options.max_deliveries);
		if (!candidate->retry)
			cursor->delivered_to = last;
	}
	store_cursor(claim);
	if (cursor->leased)
		lease_note_place(candidate->lease_number, &claim->tables->cursors);
	candidate->verdict = Verdict::took;
	note_delivery(claim, last);
	consumer_note(request->queue->queue_id, request->group->group_id, candidate->messages);
	if (sink->handler == nullptr || !sink->handler->is_shared)
	{
		note_event(claim, Event::delivered, candidate->messages);
		if (claim->deliveries > 0)
			note_event(claim, Event::redelivered, candidate->messages);
	}
	if (request->auto_ack)
		note_event(claim, Event::completed, candidate->messages);
	if (worker != nullptr)
	{
		worker->has_lone_retry |= candidate->alone;
		worker_delivery_begin(worker, request->queue, &lease, origin.attempt, request->queue->options.max_deliveries,
							  crashes, candidate->retry || !candidate->drained);
	}
	if (sink->arrays != nullptr)
		lease_arrays_put(sink->arrays, &origin);
}

/* Take the head that look_at_log found. */
ClaimStep
claim_head(Claim *claim, int64 budget)
{
	Candidate *candidate = claim->candidate;
	ClaimStep look = find_name(claim);
	bool admitted = false;

	if (look == ClaimStep::take)
		look = look_at_bucket(claim);
	if (look == ClaimStep::take)
	{
		admitted = admission_begin(claim->request->admission, candidate->partition_id, ledger::no_key, &budget) ==
				   Refusal::none;
		candidate->refused = !admitted;
		look = admitted ? lock_cursor(claim) : give_up(claim, Verdict::none);
	}
	if (look == ClaimStep::take)
	{
		look = look_at_failures(claim);
		/* its creation has begun */
		if (look != ClaimStep::take && claim->is_new)
		{
			claim->cursor = {.committed = claim->cursor.committed, .replay = claim->cursor.replay};
			store_cursor(claim);
		}
	}
	if (look == ClaimStep::take)
	{
		replay_end_letters(&claim->tables->segments, candidate->partition_id, claim->request->group->name,
						   &claim->cursor, Max(claim->head, claim->passed));
		/* skipped messages would otherwise count as lag and never be deleted */
		if (claim->head < 0)
			skip_to(claim, claim->passed);
		else if (claim->backoff_until != 0)
		{
			cursor_back_off(&claim->cursor, claim->backoff_until);
			store_cursor(claim);
			candidate->verdict = Verdict::took;
		}
		else if (claim->deliveries >= claim->request->queue->options.max_deliveries)
			bury_head(claim);
		else
			take_claim(claim, budget);
	}
	if (admitted)
		admission_end(claim->request->admission, candidate->messages, candidate->messages > 0 ? candidate->until : 0);
	return look;
}

/* Read the cursor and, if the partition is available, call proceed(). Starts over if the cursor changes meanwhile. */
template <typename Proceed>
void
with_cursor(Claim *claim, Proceed proceed)
{
	constexpr int tries = 3;

	for (int i = 0; i < tries; i++)
	{
		claim->snapshot = register_latest_snapshot();

		ClaimStep look = look_at_cursor(claim);

		if (look == ClaimStep::take)
			look = proceed();
		era_release_snapshot(&claim->tables->cursors);
		UnregisterSnapshot(claim->snapshot);
		if (look != ClaimStep::again)
			return;
	}
	claim->candidate->verdict = Verdict::locked;
}

} // namespace

void
claim_partition(ClaimTables *tables, const ClaimRequest *request, int64 budget, Retries retries, Candidate *candidate,
				const PopSink *sink)
{
	Claim claim = {tables, request, candidate, retries, sink};

	Assert(budget > 0);
	with_cursor(&claim, [&] {
		return look_at_log(&claim) == ClaimStep::take ? claim_head(&claim, budget) : ClaimStep::give_up;
	});
}

void
claim_look(ClaimTables *tables, const ClaimRequest *request, Candidate *candidate)
{
	Claim claim = {tables, request, candidate, Retries::any};

	with_cursor(&claim, [&] {
		if (!claim.is_new && row_is_locked(tables->cursors.scan.slot))
			return give_up(&claim, Verdict::locked);
		if (look_at_log(&claim) != ClaimStep::take)
			return ClaimStep::give_up;
		if (look_at_bucket(&claim) == ClaimStep::take)
			candidate->verdict = Verdict::took;
		return ClaimStep::give_up;
	});
}

} // namespace queen
