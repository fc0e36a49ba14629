/*
 * nack.cpp: queen.nack.
 *
 * Raises. Locks: the cursor row of the lease. Runs in backends, in every isolation level.
 */
#include "log/catalog/partitions.h"
#include "log/pop/ack.h"
#include "log/pop/bury.h"
#include "log/pop/leases.h"
#include "log/segments/log_reader.h"
#include "log/segments/starts.h"
#include "message/printable.h"
#include "queue/event_counts.h"
#include "queue/queues.h"
#include "server/calls/call_site.h"
#include "server/calls/errors.h"
#include "server/rights/guards.h"

namespace queen
{

namespace
{

void
nack_arguments(FunctionCallInfo fcinfo, NackArguments *args)
{
	args->first = !has_filter(fcinfo, 1, "msg_offset");
	args->offset = args->first ? 0 : PG_GETARG_INT64(1);
	args->own_delay = !PG_ARGISNULL(2);
	args->delay = args->own_delay ? interval_argument(fcinfo, 2, "delay", 0, max_message_delay) : 0;
	args->error = PG_ARGISNULL(3) ? nullptr : PG_GETARG_TEXT_PP(3);
	error_check_printable(PointerGetDatum(args->error));
	require_argument(fcinfo, 4, "dead");
	args->dead = PG_GETARG_BOOL(4);
}

/* A lease begins at its original head, or after what was acknowledged. */
int64
first_under_lease(const Cursor *cursor)
{
	return Max(cursor->committed + 1, cursor->attempt_offset);
}

/*
 * Position the reader on the failed message. Returns false if it was erased. If retention has deleted it, also sets
 * *offset to the lease's last deleted offset. Raises if the lease never had such a message.
 */
bool
find_message(const HeldLease *held, const NackArguments *args, LogReader *reader, SegmentTable *segments, int64 *offset)
{
	const Cursor *cursor = &held->cursor;
	const int64 first = first_under_lease(cursor);

	*offset = args->first ? first : args->offset;
	log_reader_open(reader, segments, held->partition_id, *offset);
	if (*offset >= first && *offset <= cursor->batch_end)
	{
		const bool found = log_reader_next(reader) == ReadResult::segment && reader->base <= cursor->batch_end;
		LogStart start;

		if (found && reader->base <= *offset)
			return segment_first_message(reader, *offset) == *offset;
		/* read this after the segments, so that it reflects any deletion that we saw */
		log_start_read(held->partition_id, &start);
		if (start.offset > *offset)
		{
			*offset = Min(start.offset - 1, cursor->batch_end);
			return false;
		}
		if (found && args->first)
		{
			*offset = reader->base;
			return segment_first_message(reader, *offset) == *offset;
		}
	}
	raise_invalid(errmsg("the lease has no message at offset %lld", (long long) *offset),
				  errdetail("Its uncompleted messages have offsets between %lld and %lld.", (long long) first,
							(long long) cursor->batch_end),
				  errhint("Pass the msg_offset of a message that the lease came with."));
}

/* Copy the message to the dead letters. */
void
bury(const HeldLease *held, const QueueRow *queue, const LogReader *reader, int64 offset, text *error)
{
	PartitionTable partitions;
	PartitionRow partition;
	LogBurial letter = {queue, held->partition_id, nullptr, held->group.name, offset, held->cursor.attempts, error};

	partition_table_open(&partitions, AccessShareLock);
	if (!partition_find_by_id(&partitions, held->partition_id, &partition))
		partition.name = psprintf("%lld", (long long) held->partition_id);
	partition_table_close(&partitions);
	letter.partition = partition.name;
	log_bury(&letter, reader);
}

constexpr const char *outcome_names[] = {"retry", "dead", "gone"};

/* completed: messages below the one that failed. */
void
note_events(const HeldLease *held, NackOutcome outcome, int64 completed)
{
	const Oid install_id = own_install_id();
	const int64 queue_id = held->group.queue_id;
	const int64 group_id = held->group.group_id;

	event_note_group(install_id, queue_id, group_id, Event::completed, (uint64) completed);
	for (const Event event : {Event::failed, Event::rejected})
		event_note_group(install_id, queue_id, group_id, event, outcome != NackOutcome::gone ? 1 : 0);
	event_note_group(install_id, queue_id, group_id, Event::dead, outcome == NackOutcome::dead ? 1 : 0);
}

} // namespace

NackOutcome
lease_fail(HeldLease *held, const pg_uuid_t *lease, const NackArguments *args)
{
	Cursor *cursor = &held->cursor;
	NackOutcome outcome = NackOutcome::retry;
	SegmentTable segments;
	QueueRow queue;
	LogReader reader;
	int64 offset;
	int64 completed = 0;

	if (!queue_find_by_id(held->group.queue_id, &queue))
		raise_lost(lease, "Its queue was dropped.");
	queue_options_add_defaults(&queue, held->group.library_defaults);
	segment_table_open(&segments);
	if (!find_message(held, args, &reader, &segments, &offset))
		outcome = NackOutcome::gone;
	if (!args->first)
		completed = log_count_messages(&segments, held->partition_id, first_under_lease(cursor), offset - 1);

	cursor_fail(cursor, offset);
	if (outcome == NackOutcome::retry && (args->dead || cursor->attempts >= queue.options.max_deliveries))
	{
		outcome = NackOutcome::dead;
		bury(held, &queue, &reader, offset, args->error != nullptr ? args->error : cursor->last_error);
	}
	if (outcome == NackOutcome::retry)
	{
		int64 delay = args->own_delay ? args->delay : retry_delay_of(&queue.options, cursor->attempts);

		cursor->leased = false;
		cursor->blocked = delay > 0;
		cursor->blocked_until = GetCurrentTimestamp() + delay;
		cursor_set_error(cursor, args->error);
	}
	else
	{
		cursor_advance(cursor, offset);
		/* so that a repeated nack is recognized */
		cursor_complete_lease(cursor);
		lease_end_window(held);
	}
	lease_store(held);
	lease_tell(held, LeaseNews::pending);
	note_events(held, outcome, completed);
	log_reader_close(&reader);
	segment_table_close(&segments);
	return outcome;
}

/* queen.nack(lease uuid, msg_offset bigint, delay interval, error text, dead boolean) returns text */
SQL_FUNCTION(queen_nack)
{
	const pg_uuid_t *lease;
	NackArguments args;
	HeldLease held;
	NackOutcome outcome;

	guard_write("queen.nack()");
	lease = lease_argument(fcinfo, 0);
	nack_arguments(fcinfo, &args);
	if (lease_open(&held, lease) == LeaseState::completed)
		raise_completed(lease);
	outcome = lease_fail(&held, lease, &args);
	lease_close(&held);
	return CStringGetTextDatum(outcome_names[(int) outcome]);
}

} // namespace queen
