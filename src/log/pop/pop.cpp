/*
 * pop.cpp: queen.pop, queen.pop_many and queen.peek.
 *
 * Raises. Locks: cursor rows, without waiting (pop); none (peek). pop runs in backends, peek on a standby too.
 */
#include "hotlist/ring_news.h"
#include "log/catalog/group_activity.h"
#include "log/pop/ack.h"
#include "log/pop/consumer.h"
#include "log/pop/dispatch.h"
#include "queue/consumers.h"
#include "server/calls/call_site.h"
#include "server/calls/errors.h"
#include "server/clock.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* A call of queen.pop or queen.pop_many. */
struct Pop
{
	Consumer consumer;
	ServeLimits limits;
	Name partition;	  /* both of the above point here, if it was given */
	int64 lease_time; /* 0: the queue's */
	bool auto_ack;
	int64 wait;
	core::hotlist::Micros deadline;
	PopSink sink;
	ConsumerState state;
	core::hotlist::Micros until;
};

void
pop_arguments(FunctionCallInfo fcinfo, Pop *pop)
{
	pop->consumer.takes = true;
	pop->consumer.group = name_argument(fcinfo, 1, "consumer_group");
	pop->consumer.queue = queue_argument(fcinfo, Right::consumer, &pop->consumer.group);
	pop->limits.messages = count_argument(fcinfo, 2, "max_messages", 1, max_pop_messages);
	if (!PG_ARGISNULL(3))
	{
		pop->partition = name_argument(fcinfo, 3, "partition");
		pop->consumer.partition = pop->limits.partition = &pop->partition;
	}
	pop->limits.partitions = count_argument(fcinfo, 4, "max_partitions", 1, max_pop_partitions);
	require_argument(fcinfo, 6, "auto_ack");
	pop->auto_ack = PG_GETARG_BOOL(6);
	/* without a lease, the messages of another partition could not be given back */
	if (pop->auto_ack)
		(void) has_filter(fcinfo, 3, "partition");
	if (!PG_ARGISNULL(5))
	{
		pop->lease_time = interval_argument(fcinfo, 5, "lease_time", min_lease_time, max_lease_time);
		if (pop->auto_ack)
			raise_invalid(errmsg("lease_time cannot be combined with auto_ack"),
						  errhint("With auto_ack the commit completes the messages; there is no lease."));
	}
	pop->wait = interval_argument(fcinfo, 7, "wait", 0, max_wait);
}

/* An empty pop counts as activity, too. */
void
touch(const Pop *pop)
{
	if (pop->state.find == ConsumerFind::there)
		group_touch(&pop->state.group);
}

/* Returns false if there was nothing to take. */
bool
take(Pop *pop)
{
	ConsumerState *state = &pop->state;
	ClaimRequest request = {&state->queue, &state->group,
							pop->lease_time != 0 ? pop->lease_time : state->queue.options.lease_time, pop->auto_ack,
							&state->admission};
	bool served;

	served = consumer_may_take(state) && serve(&request, &pop->limits, &pop->sink, &pop->until);
	admission_close(&state->admission);
	return served;
}

WaitLook
look(void *arg)
{
	Pop *pop = (Pop *) arg;
	WaitLook found = {false, core::hotlist::never, {}};

	pop->until = core::hotlist::never;
	consumer_enter(&pop->consumer, &pop->state);
	found.ready = take(pop);
	/* a ring keeps the deadlines of its candidates */
	if (pop->state.has_ring)
		found.ring = pop->state.ring.ring;
	else
		found.until = pop->until;
	if (!found.ready)
	{
		const core::hotlist::Micros due = consumer_will_sleep(&pop->state, pop->deadline);

		found.until = Min(found.until, due);
		if (pop->state.find == ConsumerFind::there)
			group_activity_request_save(&pop->state.group);
	}
	/* another consumer took the last permit: check again at once, which then waits for a permit */
	if (!found.ready && !pop->state.at_limit && admission_check(&pop->state.admission) != Refusal::none)
		found.until = monotonic_now();
	return found;
}

void
begin(FunctionCallInfo fcinfo, const char *function, Pop *pop)
{
	check_before_wait(fcinfo, 7, [&] {
		guard_take(function);
		pop_arguments(fcinfo, pop);
	});
}

/* Acknowledge, then take or wait. */
void
run(FunctionCallInfo fcinfo, Pop *pop)
{
	Acknowledged done = {};

	if (has_argument(fcinfo, 8))
		check_before_wait(fcinfo, 7, [&] {
			lock_extension();
			done = ack_leases(fcinfo, 8, "ack");
		});
	pop->limits.acked = done.undrained;
	/* sleeping would keep the acknowledgements uncommitted, and their partitions locked */
	if (pop->wait > 0 && done.messages == 0)
	{
		const WaitCalls calls = {look, pop, false, pop->consumer.queue, true, ring_news};

		pop->deadline = monotonic_now() + pop->wait;
		consumer_wait_begin();
		(void) wait_for_work(&calls, pop->wait);
		consumer_wait_end();
		lock_extension();
		touch(pop);
	}
	else
	{
		consumer_find(&pop->consumer, &pop->state);
		touch(pop);
		(void) take(pop);
	}
}

} // namespace

/*
 * queen.pop(queue, consumer_group, max_messages, partition, max_partitions, lease_time, auto_ack, wait, ack)
 * returns setof queen.message
 */
SQL_FUNCTION(queen_pop)
{
	MessageSink sink;
	Pop pop = {};

	pop.consumer.kind_hint = hint_for_pop;
	begin(fcinfo, "queen.pop()", &pop);
	message_sink_open(&sink, fcinfo, pop.limits.partitions > 1 && pop.limits.partition == nullptr);
	pop.sink.rows = &sink;
	run(fcinfo, &pop);
	message_sink_close(&sink);
	return (Datum) 0;
}

/* queen.pop_many(the same) returns setof queen.message_batch */
SQL_FUNCTION(queen_pop_many)
{
	LeaseArrays arrays;
	Pop pop = {};

	pop.consumer.kind_hint = "Take messages of a work queue with queen.dequeue_many().";
	begin(fcinfo, "queen.pop_many()", &pop);
	lease_arrays_open(&arrays, fcinfo, (int) pop.limits.messages);
	pop.sink.arrays = &arrays;
	run(fcinfo, &pop);
	lease_arrays_close(&arrays);
	return (Datum) 0;
}

/* queen.peek(queue, partition, from_offset, max_messages) returns setof message */
SQL_FUNCTION(queen_peek)
{
	constexpr int32 peek_default_messages = 10;
	Name queue_name = queue_argument(fcinfo, Right::consumer);
	Name partition_name = name_argument(fcinfo, 1, "partition");
	int64 from = PG_ARGISNULL(2) ? 0 : PG_GETARG_INT64(2);
	int64 left = count_argument(fcinfo, 3, "max_messages", 1, max_pop_messages);
	MessageSink sink;
	QueueRow queue;
	PartitionTable partitions;
	PartitionRow partition;
	bool known;

	if (from < 0)
		raise_invalid(errmsg("from_offset %lld is out of range", (long long) from), errhint("Offsets begin at 0."));
	message_sink_open(&sink, fcinfo, false);
	queue_get_log(setting_tenant(), queue_name, hint_for_pop, &queue);
	partition_table_open(&partitions, AccessShareLock);
	known = partition_find(&partitions, queue.log_id, partition_name, &partition);
	partition_table_close(&partitions);
	if (known)
	{
		MessageOrigin origin = {};
		SegmentTable segments;
		LogReader reader;

		origin.queue = queue.name;
		origin.partition = partition.name;
		segment_table_open(&segments);
		log_reader_open(&reader, &segments, partition.partition_id, from);
		while (left > 0 && log_reader_next(&reader) == ReadResult::segment)
		{
			SegmentFrames frames;
			core::Frame frame;
			int64 offset = 0;

			segment_frames_open(&frames, &reader, Max(from, reader.base), queue.name, partition.name);
			for (; left > 0 && segment_frames_next(&frames, &frame, &offset); left--)
				message_sink_put(&sink, &origin, offset, reader.pushed_at, &frame);
			if (left == 0 && is_defaulted(fcinfo, 3, peek_default_messages) &&
				(offset < reader.end || log_reader_has_more(&reader)))
				notice_default_limit(
					fcinfo, 3, "max_messages",
					"A WHERE clause sees only these. Pass max_messages, or continue with from_offset.");
			segment_frames_check(&frames);
			segment_frames_close(&frames);
			CHECK_FOR_INTERRUPTS();
		}
		log_reader_close(&reader);
		segment_table_close(&segments);
	}
	message_sink_close(&sink);
	return (Datum) 0;
}

} // namespace queen
