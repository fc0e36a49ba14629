/*
 * walk.cpp: the jobs of a queue in order. See walk.h; README.md explains the stretches.
 *
 * Raises. Locks: only tables. Runs in backends, also on a standby.
 */
#include "jobs/walk.h"

#include "jobs/sessions.h"
#include "message/arguments.h"
#include "message/causes.h"
#include "message/dead_letters.h"
#include "server/calls/uuids.h"
#include "workqueue/counts/in_flight_scan.h"
#include "workqueue/end/history.h"
#include "workqueue/rows/keys.h"
#include "workqueue/rows/message_content.h"

namespace queen
{

namespace
{

/* A range of one index. */
enum class Range
{
	due,	/* in flight, and visible again */
	ready,	/* without a key */
	keyed,	/* ready, with one */
	hidden, /* in flight: running, or waiting for a retry */
	open,	/* versions of rows that open transactions have delivered */
	timers,
	dead,
	dead_before_queue, /* of timers that failed before there was one */
	finished,
};

struct Stretch
{
	Range range;
	int16 priority; /* of messages */
	JobState state; /* of the rows of other tables */
};

constexpr Stretch stretches[] = {
	{Range::due, priority_high},
	{Range::ready, priority_high},
	{Range::keyed, priority_high},
	{Range::due, priority_medium},
	{Range::ready, priority_medium},
	{Range::keyed, priority_medium},
	{Range::due, priority_low},
	{Range::ready, priority_low},
	{Range::keyed, priority_low},
	{Range::hidden, priority_high},
	{Range::hidden, priority_medium},
	{Range::hidden, priority_low},
	{Range::open, priority_high},
	{Range::open, priority_medium},
	{Range::open, priority_low},
	{Range::timers, 0, JobState::scheduled},
	{Range::dead, 0, JobState::dead},
	{Range::dead_before_queue, 0, JobState::dead},
	{Range::finished, 0, JobState::completed},
	{Range::finished, 0, JobState::cancelled},
	{Range::finished, 0, JobState::expired},
	{Range::finished, 0, JobState::replaced},
};
constexpr int stretch_count = lengthof(stretches);

/* in the order of JobPlace */
constexpr PartColumns parts[] = {
	{timer_col_message_id, no_column, timer_col_message, timer_col_headers, timer_col_payload},
	message_parts,
	{dead_col_message_id, no_column, dead_col_message, dead_col_headers, dead_col_payload},
	{finished_col_message_id, no_column, finished_col_message, finished_col_headers, finished_col_payload},
};

/* Messages that await their cleanup have been delivered, so they lie at the front. A search for them ends after so many others. */
constexpr int64 brief_patience = 200;

/* A scan starts at the mark if most of so many rows below it are dead. */
constexpr int probed_rows = 200;

bool
wants(const JobWalk *walk, JobState state)
{
	return (walk->choice->states & state_bit(state)) != 0;
}

JobPlace
place_of(Range range)
{
	if (range <= Range::open)
		return JobPlace::message;
	return range == Range::timers ? JobPlace::timer : range == Range::finished ? JobPlace::finished : JobPlace::dead;
}

/* Are rows with equal keys in the order of their ids? Otherwise they are in that of the table. */
bool
is_tied_by_id(Range range)
{
	return range == Range::timers || range == Range::finished;
}

bool
is_by_order(Range range)
{
	return range == Range::ready || range == Range::keyed;
}

bool
is_forward(const JobWalk *walk, Range range)
{
	return range <= Range::timers || walk->choice->oldest_first;
}

/* Keys that a scan reads, both inclusive. */
struct Bounds
{
	int64 from = PG_INT64_MIN;
	int64 to = PG_INT64_MAX;
};

constexpr Bounds no_keys = {PG_INT64_MAX, PG_INT64_MIN};

/* Where in a stretch of queen.messages the wanted states can be. Sets is_brief. */
Bounds
bounds_of_messages(JobWalk *walk, Range range)
{
	const TimestampTz split = walk->at.split;
	const TimestampTz last_lease_end = walk->reader->now + max_visibility;
	const bool ends = (walk->choice->states & pending_ends) != 0;
	const bool ready = wants(walk, JobState::ready) || walk->has_expired;

	/* a walk through the ready jobs has met these in their old places */
	if (range == Range::open &&
		(!wants(walk, JobState::running) || (wants(walk, JobState::ready) && walk->at.skipped == 0)))
		return no_keys;
	if (range == Range::open && walk->oldest_write == 0)
		walk->oldest_write = sessions_oldest_write();
	if (range == Range::open)
		return {walk->oldest_write, last_lease_end};
	if (range == Range::hidden)
	{
		if (wants(walk, JobState::retrying) || wants(walk, JobState::scheduled) || wants(walk, JobState::waiting) ||
			walk->has_expired)
			return {split + 1};
		if (!ends)
			return {split + 1, wants(walk, JobState::running) ? last_lease_end : ready ? walk->reader->now : split};
		walk->is_brief = !ready && !wants(walk, JobState::running);
		return {split + 1};
	}
	walk->is_brief = !ready;
	if ((!ready && !ends) || (range == Range::ready && walk->key_hash != 0))
		return no_keys;
	return range == Range::due	   ? Bounds{.to = split}
		   : range == Range::ready ? Bounds{.to = keyed_orders - 1}
								   : Bounds{keyed_orders};
}

Bounds
bounds_of(JobWalk *walk, const Stretch *stretch)
{
	const int16 priority = walk->choice->priority;

	walk->is_brief = false;
	if (!walk->reader->has_queue && stretch->range != Range::timers && stretch->range != Range::dead_before_queue)
		return no_keys;
	if (stretch->range > Range::open)
		return wants(walk, stretch->state) ? Bounds{} : no_keys;
	return priority == 0 || priority == stretch->priority ? bounds_of_messages(walk, stretch->range) : no_keys;
}

/* Sees the versions of open transactions, and those that old snapshots keep. */
Snapshot
not_dead(JobWalk *walk)
{
	InitNonVacuumableSnapshot(walk->not_dead, GlobalVisTestFor(walk->reader->messages.table));
	return &walk->not_dead;
}

/* The kinds of rows in which a stretch of in-flight messages can have the wanted states. */
uint32
kinds_of(const JobWalk *walk, Range range)
{
	if (range == Range::open)
		return in_flight_leased;
	if (range == Range::due || wants(walk, JobState::ready) || (walk->choice->states & pending_ends) != 0)
		return in_flight_all;
	return wants(walk, JobState::running) * in_flight_leased | wants(walk, JobState::retrying) * in_flight_retrying |
		   (wants(walk, JobState::scheduled) || wants(walk, JobState::waiting)) * in_flight_postponed;
}

void
scan_open(JobWalk *walk, Range range, Snapshot snapshot)
{
	const JobReader *reader = walk->reader;
	const MessageTable *messages = &reader->messages;

	if (range == Range::timers)
		index_scan_open(&walk->scan, reader->timers.table, reader->timers.by_queue, snapshot);
	else if (range == Range::finished)
		finished_open_by_time(&walk->scan, snapshot);
	else if (place_of(range) == JobPlace::dead)
		index_scan_open(&walk->scan, Table::dead_letters, {dead_col_queue_id + 1, dead_col_dead_id + 1},
						AccessShareLock, snapshot, false);
	else if (is_by_order(range))
		message_scan_open(&walk->scan, messages, walk->key_hash != 0 ? MarkedIndex::keyed : MarkedIndex::ready,
						  snapshot);
	else if (walk->key_hash == 0)
		in_flight_scan_open(&walk->scan, messages->table, kinds_of(walk, range), snapshot);
	else
		message_key_scan_open(&walk->scan, messages->table, snapshot);
	walk->is_open = true;
}

void
scan_close(JobWalk *walk)
{
	if (walk->is_open)
		index_scan_close(&walk->scan);
	walk->is_open = false;
}

void
scan_start(JobWalk *walk, const Stretch *stretch, Bounds bounds)
{
	const JobReader *reader = walk->reader;
	IndexScan *scan = &walk->scan;

	if (stretch->range == Range::timers)
		index_scan_set_keys(scan, {reader->tenant, reader->name});
	else if (stretch->range == Range::finished)
		index_scan_set_keys(scan, {reader->queue.queue_id, name_from_cstring(job_state_name(stretch->state))});
	else if (stretch->range > Range::timers)
		index_scan_set_keys(scan, {stretch->range == Range::dead ? reader->queue.queue_id : dead_of_no_queue});
	else if (walk->key_hash == 0)
		index_scan_set_keys(scan, {reader->queue.log_id, stretch->priority});
	else if (is_by_order(stretch->range))
		index_scan_set_keys(scan, {reader->queue.log_id, stretch->priority, walk->key_hash});
	else
		index_scan_set_keys(scan, {reader->queue.log_id, walk->key_hash});

	/* a million timers may have the same time */
	if (is_tied_by_id(stretch->range) && walk->in_tie)
	{
		index_scan_add_key(scan, walk->at.key);
		index_scan_add_key(
			scan, {is_forward(walk, stretch->range) ? key_above : key_below, (const pg_uuid_t *) walk->at.tie});
	}
	else
	{
		if (bounds.from != PG_INT64_MIN)
			index_scan_add_key(scan, {key_from, bounds.from});
		if (bounds.to != PG_INT64_MAX)
			index_scan_add_key(scan, {key_up_to, bounds.to});
	}
	index_scan_start(scan);
}

/* The stretch's mark, if the way there leads past many dead rows. Otherwise the lower bound. */
int64
skip_to_mark(JobWalk *walk, const Stretch *stretch, Bounds bounds)
{
	const JobReader *reader = walk->reader;
	const MarkKey key = {reader->messages.install_id, reader->queue.log_id, stretch->priority,
						 stretch->range == Range::due	  ? MarkedIndex::in_flight
						 : stretch->range == Range::ready ? MarkedIndex::ready
														  : MarkedIndex::keyed};
	/* the mark does not know this transaction's own jobs */
	const int64 mark = TransactionIdIsValid(GetTopTransactionIdIfAny()) ? marked_scan_peek(&key) : scan_mark(&key);
	int rows = 0;
	int dead = 0;

	if (mark <= bounds.from)
		return bounds.from;
	scan_open(walk, stretch->range, not_dead(walk));
	scan_start(walk, stretch, {bounds.from, Min(bounds.to, mark - 1)});
	for (; rows < probed_rows && index_scan_next(&walk->scan); rows++)
		dead += !table_tuple_satisfies_snapshot(reader->messages.table, walk->scan.slot, reader->snapshot);
	scan_close(walk);
	if (rows < probed_rows || dead < rows / 2)
		return bounds.from;
	walk->at.skipped = 1;
	return mark;
}

/*
 * The index of a key's deliveries has all priorities, and under an old snapshot all its finished jobs. So the first pass
 * over a range notes which priorities need another. Null if the stretch is not such a range.
 */
uint32 *
key_priorities_of(JobWalk *walk, Range range)
{
	if (walk->key_hash == 0 || walk->choice->may_skip || walk->is_brief || walk->page != nullptr)
		return nullptr;
	return range == Range::due || range == Range::hidden ? &walk->key_priorities[range == Range::hidden] : nullptr;
}

/* Open the current stretch, unless it can hold no job that is wanted. */
void
enter_stretch(JobWalk *walk)
{
	const Stretch *stretch = &stretches[walk->stretch];
	const bool is_front = walk->stretch < front_stretches;
	Bounds bounds = bounds_of(walk, stretch);

	walk->in_tie = walk->stretch == walk->at.stretch;
	if (walk->in_tie && is_forward(walk, stretch->range))
		bounds.from = Max(bounds.from, walk->at.key);
	else if (walk->in_tie)
		bounds.to = Min(bounds.to, walk->at.key);
	if (is_front && bounds.from <= bounds.to && walk->choice->may_skip && !walk->has_expired)
		bounds.from = skip_to_mark(walk, stretch, bounds);
	if (bounds.from > bounds.to)
		return;
	if (is_front)
		walk->read_from[walk->stretch] = bounds.from;
	if (uint32 *priorities = key_priorities_of(walk, stretch->range))
	{
		if (*priorities != 0 && (*priorities & 1U << stretch->priority) == 0)
			return;
		*priorities |= 1U << stretch->priority;
	}
	walk->patience = brief_patience;
	scan_open(walk, stretch->range, stretch->range == Range::open ? not_dead(walk) : walk->reader->snapshot);
	scan_start(walk, stretch, bounds);
}

WalkPosition
position_of_row(const JobWalk *walk, Range range)
{
	TupleTableSlot *slot = walk->scan.slot;
	WalkPosition at = {walk->stretch, walk->at.split, walk->at.skipped};

	if (is_tied_by_id(range))
	{
		memcpy(at.tie, DatumGetUUIDP(slot_datum(slot, parts[(int) place_of(range)].id)), UUID_LEN);
		at.key = slot_int8(slot, range == Range::timers ? (int) timer_col_visible_at : (int) finished_col_finished_at);
	}
	else if (range > Range::timers)
		at.key = slot_int8(slot, dead_col_dead_id);
	else if (is_by_order(range))
		at.key = slot_int8(slot, message_col_order);
	else
	{
		at.key = slot_int8(slot, message_col_visible_at);
		at.tie[0] =
			(int64) ItemPointerGetBlockNumber(&slot->tts_tid) << 16 | ItemPointerGetOffsetNumber(&slot->tts_tid);
	}
	return at;
}

/* Fetch the stretch's next row that comes after the position. */
bool
fetch_row(JobWalk *walk, WalkPosition *at)
{
	const Stretch *stretch = &stretches[walk->stretch];
	const bool forward = is_forward(walk, stretch->range);

	for (;;)
	{
		if (index_scan_next(&walk->scan, forward ? ForwardScanDirection : BackwardScanDirection))
		{
			*at = position_of_row(walk, stretch->range);
			if (is_tied_by_id(stretch->range) || !walk->in_tie)
				return true;
			walk->in_tie = at->key == walk->at.key && at->tie[0] <= walk->at.tie[0];
			if (!walk->in_tie)
				return true;
		}
		else if (is_tied_by_id(stretch->range) && walk->in_tie && !TIMESTAMP_NOT_FINITE(walk->at.key))
		{
			walk->in_tie = false;
			scan_start(walk, stretch, forward ? Bounds{walk->at.key + 1} : Bounds{.to = walk->at.key - 1});
		}
		else
			return false;
	}
}

/* Is a job that an open transaction has delivered listed where its committed row is? Otherwise among Range::open. */
bool
is_listed_in_place(const JobWalk *walk, const MessageRow *row)
{
	const Range range = row->in_flight ? Range::due : row->order < keyed_orders ? Range::ready : Range::keyed;
	const int stretch = (priority_high - row->priority) * 3 + (int) range;

	if (row->in_flight && row->visible_at > walk->at.split)
		return (kinds_of(walk, Range::hidden) & (!row->nulls[message_col_receipt] ? in_flight_leased
												 : message_is_postponed(row)	  ? in_flight_postponed
																				  : in_flight_retrying)) != 0;
	Assert(stretches[stretch].range == range && stretches[stretch].priority == row->priority);
	return wants(walk, JobState::ready) && message_key(row) >= walk->read_from[stretch];
}

/* The job of which the scan's row is the uncommitted delivery, if it is one. */
bool
read_open_version(JobWalk *walk, Job *job)
{
	TupleTableSlot *slot = walk->scan.slot;
	JobReader *reader = walk->reader;

	return XidInMVCCSnapshot(row_inserter(slot), reader->snapshot) &&
		   job_find(reader, uuid_from_datum(slot_datum(slot, message_col_id)), job) && job->uncommitted &&
		   ItemPointerEquals(&job->delivery, &slot->tts_tid) && !is_listed_in_place(walk, &job->row);
}

bool
has_error(const JobChoice *choice, const Job *job)
{
	return error_contains(job->last_error, choice->error) &&
		   error_contains_in_any_case(job->last_error, choice->filter.error);
}

bool
meets_cause(const Filter *filter, const Job *job)
{
	return (!filter->needs_cause || job_has_cause(job)) &&
		   (filter->cause.data == nullptr || error_has_cause(job->last_error, filter->cause));
}

/* Did it exist at that time? Where its state or error selects it, it must not have run or become due since. */
bool
was_chosen_at(const JobChoice *choice, const Job *job, TimestampTz time)
{
	const Filter *filter = &choice->filter;
	const auto is_later = [time](TimestampTz at) { return at != DT_NOEND && at > time; };

	if (!choice->is_by_state && choice->error == nullptr && filter->error == nullptr && !filter->needs_cause)
		return Min(message_id_minted_at(job->id), job->enqueued_at) <= time;
	return !is_later(job->enqueued_at) && !is_later(job->started_at) && !is_later(job->finished_at) &&
		   !(job->state == JobState::ready && is_later(job->run_at));
}

bool
meets_all_but_filter(const JobChoice *choice, const Job *job)
{
	return (choice->states & state_bit(job->state)) != 0 &&
		   (choice->priority == 0 || choice->priority == job->priority) && has_error(choice, job) &&
		   meets_cause(&choice->filter, job) && (!choice->filter.is_in_flow || job->flow != 0) &&
		   (choice->filter.as_of == DT_NOEND || was_chosen_at(choice, job, choice->filter.as_of));
}

/* Read the scan's row if it is a chosen job. A search spends its time here, so the content is tested first. */
bool
examine(JobWalk *walk, Job *job)
{
	const Stretch *stretch = &stretches[walk->stretch];
	const JobPlace place = place_of(stretch->range);
	const JobChoice *choice = walk->choice;
	const PartColumns columns = parts[(int) place];
	TupleTableSlot *slot = walk->scan.slot;

	if (uint32 *priorities = key_priorities_of(walk, stretch->range))
		*priorities |= 1U << DatumGetInt16(slot_datum(slot, message_col_priority));
	/* the index of a key's deliveries has all priorities */
	if (walk->key_hash != 0 && place == JobPlace::message &&
		DatumGetInt16(slot_datum(slot, message_col_priority)) != stretch->priority)
		return false;
	if (stretch->range == Range::open)
		return read_open_version(walk, job) && job_is_chosen(choice, job);
	/* a timer's content may be text or in its rule, and other tenants' must not even raise a warning */
	if (stretch->range == Range::dead_before_queue ||
		(place == JobPlace::timer && slot_attisnull(slot, timer_col_message + 1)))
		return job_read(walk->reader, place, slot, job) && job_is_chosen(choice, job);
	return filter_match_slot(&choice->filter, &columns, slot) && job_read(walk->reader, place, slot, job) &&
		   meets_all_but_filter(choice, job) && (!job->uncommitted || is_listed_in_place(walk, &job->row));
}

/* Has the queue expired messages? They can be anywhere in it. */
bool
has_expired(const JobReader *reader)
{
	IndexScan scan;
	bool found = false;

	message_scan_open(&scan, &reader->messages, MarkedIndex::expiry, reader->snapshot);
	for (index_scan_start(&scan, {{key_up_to, reader->now}}); !found && index_scan_next(&scan);)
		found = slot_int8(scan.slot, message_col_log_id) == reader->queue.log_id &&
				expiry_of_slot(scan.slot) <= reader->now;
	index_scan_close(&scan);
	return found;
}

} // namespace

bool
job_is_chosen(const JobChoice *choice, const Job *job)
{
	static constexpr PartColumns columns = {0, no_column, 1, 2, 3, 4};
	const Datum values[] = {PointerGetDatum(&job->id), job->message, job->headers, job->payload, job->message_text};
	const bool nulls[] = {false, job->message == 0, job->headers == 0, job->payload == 0, job->message_text == 0};

	return meets_all_but_filter(choice, job) && filter_match_row(&choice->filter, &columns, values, nulls);
}

WalkPosition
job_walk_end()
{
	return {stretch_count};
}

bool
job_walk_can_resume(const WalkPosition &after)
{
	return after.stretch >= 0 && after.stretch <= stretch_count && IS_VALID_TIMESTAMP(after.split);
}

void
job_walk_open(JobWalk *walk, JobReader *reader, const JobChoice *choice, ListPage *page, const WalkPosition *after)
{
	Assert(after == nullptr || job_walk_can_resume(*after));
	*walk = {reader, choice, page, after != nullptr ? *after : WalkPosition{-1, reader->now}};
	walk->stretch = (int) Max(walk->at.stretch, 0);
	walk->context = CurrentMemoryContext;
	walk->per_job = AllocSetContextCreate(CurrentMemoryContext, "queen job", ALLOCSET_DEFAULT_SIZES);
	for (int64 &key : walk->read_from)
		key = PG_INT64_MAX;
	if (choice->filter.key != nullptr)
		walk->key_hash = key_hash_of(name_from_cstring(choice->filter.key));
	walk->has_expired =
		reader->has_queue && wants(walk, JobState::expired) && !wants(walk, JobState::ready) && has_expired(reader);
}

bool
job_walk_next(JobWalk *walk, Job *job)
{
	MemoryContext caller = MemoryContextSwitchTo(walk->context);
	bool found = false;

	while (!found && !walk->stopped_early && walk->stretch < stretch_count)
	{
		WalkPosition at;

		if (!walk->is_open)
			enter_stretch(walk);
		if (!walk->is_open || (walk->is_brief && walk->patience-- == 0) || !fetch_row(walk, &at))
		{
			scan_close(walk);
			walk->stretch++;
		}
		else if (walk->page != nullptr && !walk->page->may_examine())
			walk->stopped_early = true;
		else
		{
			walk->at = at;
			MemoryContextReset(walk->per_job);
			MemoryContextSwitchTo(walk->per_job);
			found = examine(walk, job);
			MemoryContextSwitchTo(walk->context);
		}
	}
	walk->patience = brief_patience;
	MemoryContextSwitchTo(caller);
	return found;
}

void
job_walk_close(JobWalk *walk)
{
	scan_close(walk);
	MemoryContextDelete(walk->per_job);
}

} // namespace queen
