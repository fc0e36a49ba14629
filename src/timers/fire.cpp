/*
 * fire.cpp: delivering due timers to their queues. See fire.h and README.md.
 *
 * Raises. Locks: the timers' rows, by deleting them, without waiting; whatever a flush locks. Each attempt is a
 * subtransaction, so that its failure does not undo the others. Runs in the pulse and in fire_timers().
 */
#include "timers/fire.h"

#include "log/catalog/groups.h"
#include "log/push/flush.h"
#include "log/push/push_buffer.h"
#include "queue/queues.h"
#include "server/clock.h"
#include "server/memory/containers.h"
#include "server/processes/agenda.h"
#include "server/processes/loading.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "server/tables/damage.h"
#include "timer_store/timer_wakeup.h"
#include "timers/counts.h"
#include "timers/due.h"
#include "timers/failures.h"
#include "timers/locked_queues.h"
#include "timers/occurrences.h"
#include "timers/outage.h"
#include "wakeup/gates.h"
#include "workqueue/counts/rollup.h"
#include "workqueue/end/ending.h"
#include "workqueue/flows/fan_in.h"
#include "workqueue/put/moves.h"

namespace queen
{

namespace
{

constexpr Size max_bytes = 8 * 1024 * 1024;

/*
 * One locked queue must not delay the timers of others. These are the milliseconds that a first attempt and a retry
 * wait for a lock, and the time that a step may lose in such waits before it stops splitting.
 */
constexpr int first_wait = 100;
constexpr int later_wait = 10;
constexpr core::Micros max_lost = 300'000;
/* After so many timers have failed with system errors, the next such error pauses the step. */
constexpr int max_troubles = 3;

/* The state of a step. */
struct Firing
{
	FireStep *step;
	DueBatch batch;
	TimerTable timers;
	Snapshot snapshot;
	const ErrorData *error; /* for record_failure */
	int wait;				/* milliseconds, for each lock */
	core::Micros lost;		/* in attempts that failed on a lock */
	int troubles;			/* timers postponed after system errors */
};

/* The state of one attempt to deliver. */
struct Delivery
{
	Oid install_id;			  /* from lock_for_push */
	MemoryContext context;	  /* outlives the attempt */
	const DueTimer *queue_of; /* a timer of the current queue, or null */
	QueueKind kind;			  /* of that queue */
	PutTarget target;		  /* open if it is a work queue */
	bool has_unflushed_key;	  /* a job in it has a dedup_key */
	QueueRow queue;			  /* locked if it is a guessed log */
	int64 guessed;			  /* as queue_guessed_messages, with ours */
};

/* Run an action in a subtransaction. Returns null, or the error for which it was rolled back. */
ErrorData *
attempt(Firing *firing, TimerSpan part, void (*action)(Firing *, TimerSpan))
{
	const int flush_timeout = setting_flush_timeout;

	/* a timeout of 0 would wait forever */
	Assert(firing->wait > 0);

	ErrorData *error = try_in_subtransaction([&] {
		setting_flush_timeout = flush_timeout == 0 ? firing->wait : Min(firing->wait, flush_timeout);
		action(firing, part);
	});

	setting_flush_timeout = flush_timeout;
	/* our lock waits must not delay the wakeups of waiting consumers */
	if (error != nullptr && agenda_attends())
		(void) gates_tick();
	/* a cancel is meant for the caller */
	if (error != nullptr && error->sqlerrcode == ERRCODE_QUERY_CANCELED)
		ReThrowError(error);
	return error;
}

/* Tell the pulse about a timer that it may skip while we hold it. For its own timers it has due_participant. */
void
note_taken(const DueTimer *timer)
{
	if (!agenda_attends())
		timer_wakeup_note(timer->mark.at);
}

/* A group confirms the guess, which spares later fires this write. */
void
count_guessed(Delivery *delivery)
{
	int groups;

	(void) group_list(delivery->queue.queue_id, nullptr, &groups);
	queue_set_guessed_messages(&delivery->queue, groups > 0 ? -1 : delivery->guessed);
}

void
leave_queue(Delivery *delivery)
{
	if (delivery->queue_of != nullptr && delivery->kind == QueueKind::work)
		put_close(&delivery->target);
	else if (delivery->queue_of != nullptr && delivery->guessed >= 0)
		count_guessed(delivery);
	delivery->queue_of = nullptr;
	delivery->has_unflushed_key = false;
}

/* Switch to a timer's queue, which may have been dropped since create_queues saw it. */
void
enter_queue(Delivery *delivery, const DueTimer *timer)
{
	const MemoryContext caller = MemoryContextSwitchTo(delivery->context);

	leave_queue(delivery);

	bool exists = queue_find(&timer->tenant, timer->queue, &delivery->queue);

	if (exists && queue_guessed_messages(&delivery->queue) >= 0)
		exists = queue_lock_briefly(&timer->tenant, timer->queue, &delivery->queue);
	delivery->kind = exists ? delivery->queue.kind : timer_queue(timer).kind;
	delivery->guessed = exists ? queue_guessed_messages(&delivery->queue) : -1;
	if (delivery->kind == QueueKind::work)
		put_open(&delivery->target, &timer->tenant, timer->queue, setting_auto_create);
	delivery->queue_of = timer;
	MemoryContextSwitchTo(caller);
}

/* Add a message to the push buffer, or to its work queue. Returns its size. */
Size
push_timer(Delivery *delivery, const DueTimer *timer, const TimerMessage *message)
{
	const varlena *plain;

	if (delivery->queue_of == nullptr || !same_queue(delivery->queue_of, timer))
		enter_queue(delivery, timer);
	if (delivery->kind == QueueKind::work)
	{
		if (!is_default_partition(timer->partition))
			ereport(ERROR,
					(errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("queue \"%s\" is a work queue", timer->queue.data),
					 errdetail("The timer has a partition, so it was meant for a log queue.")));
		job_move_from_timer(&delivery->target, job_of_timer(message));
		delivery->has_unflushed_key |= message->dedup_hash != core::Uuid{};
		return toast_raw_datum_size(message->content);
	}
	if (message->priority != 0 || message->is_text)
		ereport(ERROR, (errcode(ERRCODE_WRONG_OBJECT_TYPE), errmsg("queue \"%s\" is a log queue", timer->queue.data),
						errdetail("The timer has a priority, so it was meant for a work queue.")));
	/* a timer with a partition is meant for a log, like a push */
	if (delivery->guessed >= 0 && is_default_partition(timer->partition))
		delivery->guessed++;
	plain = PG_DETOAST_DATUM_PACKED(message->content);
	push_buffer_add(push_buffer_partition(delivery->install_id, &timer->tenant, timer->queue, timer->partition),
					&message->id, message->raw, message->headers, VARDATA_ANY(plain), VARSIZE_ANY_EXHDR(plain),
					nullptr);
	return VARSIZE_ANY_EXHDR(plain);
}

/* Make a later step find these timers again. */
void
give_back(const TimerSpan &part)
{
	for (const DueTimer &timer : part)
		due_lower(timer.mark.at);
}

/* Delete timers and push their messages. Skips locked rows: their holders send a wakeup when they finish. */
void
deliver(Firing *firing, TimerSpan part)
{
	TupleTableSlot *slot = table_slot_create(firing->timers.table, nullptr);
	DueTimer *taken = (DueTimer *) palloc(sizeof(DueTimer) * (Size) part.count);
	int fired = 0;	 /* at the front of taken */
	int dropped = 0; /* at its end */
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen timer", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(per_row);
	Delivery delivery = {lock_for_push(), caller};
	TimestampTz next = DT_NOEND;
	Size rule_bytes = 0;
	bool more = false;

	Assert(IsSubTransaction());
	for (DueTimer &timer : part)
	{
		TimerMessage message;

		CHECK_FOR_INTERRUPTS();
		MemoryContextReset(per_row);
		if (is_occurrence(timer.key) && rule_bytes >= max_bytes)
		{
			/* due_collect does not read rules, so the limit on their bytes is enforced here */
			due_lower(timer.mark.at);
			more = true;
		}
		else if (is_occurrence(timer.key))
		{
			/* the rule's job may be a duplicate of one that has just been fired */
			if (delivery.has_unflushed_key)
				leave_queue(&delivery);

			const OccurrenceEnd end = occurrence_take(&firing->timers, &timer, firing->snapshot, &message, &next);

			if (end == OccurrenceEnd::held)
				continue;
			if (end == OccurrenceEnd::push)
			{
				rule_bytes += push_timer(&delivery, &timer, &message);
				taken[fired++] = timer;
			}
			else if (end == OccurrenceEnd::drop)
				taken[part.count - ++dropped] = timer;
			note_taken(&timer);
		}
		else if (table_tuple_fetch_row_version(firing->timers.table, &timer.tid, firing->snapshot, slot) &&
				 delete_row_unless_locked(firing->timers.table, &timer.tid, firing->snapshot))
		{
			note_taken(&timer);
			timer_message_read(slot, &message);
			(void) push_timer(&delivery, &timer, &message);
			taken[fired++] = timer;
		}
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(per_row);
	ExecDropSingleTupleTableSlot(slot);
	leave_queue(&delivery);
	flush_pushes();
	/* at the commit, a damaged page of counts would fail the timers of all queues */
	if (damage_is_recent())
		rollup_probe();
	Assert(fired + dropped <= part.count);
	timer_counts_note(taken, fired, TimerEnd::fired);
	timer_counts_note(taken + part.count - dropped, dropped, TimerEnd::dropped);
	pfree(taken);
	/* last, so that a failed attempt leaves the step's result unchanged */
	firing->step->fired += fired;
	firing->step->dropped += dropped;
	firing->step->more |= more;
	firing->step->next = Min(firing->step->next, next);
}

/* Where to split a failed part: near the middle, and if possible between two timers that differ. */
int
split_point(TimerSpan part, bool (*same)(const DueTimer *, const DueTimer *))
{
	const int middle = part.count / 2;

	Assert(part.count > 1);
	for (int away = 0; away < part.count; away++)
		for (int at : {middle - away, middle + away})
			if (at > 0 && at < part.count && !same(&part.timers[at - 1], &part.timers[at]))
				return at;
	return middle;
}

void
record_failure(Firing *firing, TimerSpan one)
{
	const bool dead = timer_failed(&firing->timers, one.timers, firing->error);

	timer_counts_note(one.timers, 1, TimerEnd::failed);
	if (dead)
		timer_counts_note(one.timers, 1, TimerEnd::dead);
}

/* Postpone a failed timer. If even that fails, pause. */
void
postpone(Firing *firing, DueTimer *timer, const ErrorData *error)
{
	const ErrorData *again;

	firing->error = error;
	again = attempt(firing, {timer, 1}, record_failure);
	firing->step->failed++;
	if (again == nullptr)
		return;
	firing->step->paused = true;
	timer_outage_note(again);
	due_lower(timer->mark.at);
	ereport(WARNING,
			(errmsg("queen: timer \"%s\" of queue \"%s\" could not be postponed", shown_key(timer), timer->queue.data),
			 errdetail("%s: %s", unpack_sql_state(again->sqlerrcode), again->message)));
}

/* Leave this part and the rest of the batch to a later step. */
void
pause_at(Firing *firing, TimerSpan part, const ErrorData *error)
{
	give_back(part);
	timer_outage_note(error);
	if (!firing->step->paused)
		ereport(WARNING, (errmsg("queen: could not deliver timers; they will be tried again"),
						  errdetail("%s: %s", unpack_sql_state(error->sqlerrcode), error->message)));
	firing->step->paused = true;
}

/* Hold the queues of a part. error is null if it is not known which of them is locked. */
void
hold_part(TimerSpan part, const ErrorData *error)
{
	part.each_run(same_queue, [&](TimerSpan run) {
		const TimerQueueKey key = queue_key(&run.timers->tenant, run.timers->queue);
		TimestampTz earliest = DT_NOEND;

		for (const DueTimer &timer : run)
			earliest = Min(earliest, timer.mark.at);
		if (locked_queue_hold(&key, earliest, error != nullptr, monotonic_now()) && error != nullptr)
			ereport(LOG, (errmsg("queen: timers of queue \"%s\" are waiting for a lock", key.name),
						  errdetail("%s: %s", unpack_sql_state(error->sqlerrcode), error->message)));
	});
}

/* Deliver a part. If that fails, bisect it until the queue or timer at fault is alone. */
void
fire_part(Firing *firing, TimerSpan part, int wait)
{
	const core::Micros began = monotonic_now();
	ErrorData *error;
	Failure failure;
	int split = 0;

	Assert(part.count > 0);
	if (firing->step->paused)
	{
		give_back(part);
		return;
	}
	firing->wait = wait;
	error = attempt(firing, part, deliver);
	if (error == nullptr)
		return;
	failure = failure_of(error->sqlerrcode);
	if (failure == Failure::conflict)
	{
		const bool one_queue = same_queue(part.begin(), part.end() - 1);

		firing->lost += monotonic_now() - began;
		if (!one_queue && firing->lost < max_lost)
			split = split_point(part, same_queue);
		else
			hold_part(part, one_queue ? error : nullptr);
	}
	else if (failure == Failure::system && firing->troubles >= max_troubles)
		pause_at(firing, part, error);
	else if (part.count > 1)
		split = split_point(part, same_destination);
	else
	{
		firing->troubles += failure == Failure::system;
		postpone(firing, part.timers, error);
	}
	if (split > 0)
	{
		fire_part(firing, {part.timers, split}, later_wait);
		fire_part(firing, {part.timers + split, part.count - split}, later_wait);
	}
	FreeErrorData(error);
}

/* Retry a held queue with one timer first, which costs little if it is still locked. */
void
try_queue(Firing *firing, TimerSpan part)
{
	DueTimer *first = part.timers;
	const TimerSpan rest = {first + 1, part.count - 1};

	Assert(first->rank == DueRank::trying && same_queue(first, part.end() - 1));
	fire_part(firing, {first, 1}, later_wait);
	if (rest.count > 0 && locked_queue_state(&first->tenant, first->queue, first->mark.at) != QueueHold::held)
		fire_part(firing, rest, later_wait);
	/* if it is held again, the hold must remember the earliest of these */
	for (const DueTimer &timer : rest)
		(void) locked_queue_state(&timer.tenant, timer.queue, timer.mark.at);
}

void
fire_batch(Firing *firing)
{
	const auto same_part = [](const DueTimer *left, const DueTimer *right) {
		return left->rank == right->rank && (left->rank != DueRank::trying || same_queue(left, right));
	};

	firing->batch.each_run(same_part, [&](TimerSpan part) {
		if (part.timers->rank == DueRank::trying)
			try_queue(firing, part);
		else
			fire_part(firing, part, part.timers->rank == DueRank::fresh ? first_wait : later_wait);
	});
}

/* Occurrences are checked later, by occurrence_take. */
bool
is_overdue(const DueTimer *timer, TimestampTz before)
{
	return timer->deliver_at < before && !is_occurrence(timer->key);
}

/* Does one of a queue's next timers, due or not, have a priority? */
bool
is_meant_for_work(const Firing *firing, const DueTimer *timer)
{
	constexpr int max_timers = 1000;
	IndexScan scan;
	bool work = false;

	for (const DueTimer &due : firing->batch)
		work |= due.priority != 0 && same_queue(&due, timer);
	if (work || !is_default_partition(timer->partition))
		return work;
	index_scan_open(&scan, firing->timers.table, firing->timers.by_queue, firing->snapshot);
	index_scan_start(&scan, {&timer->tenant, timer->queue});
	for (int seen = 0; !work && seen < max_timers && index_scan_next(&scan); seen++)
		work = !slot_attisnull(scan.slot, timer_col_priority + 1);
	index_scan_close(&scan);
	return work;
}

void
create_queue(Firing *firing, TimerSpan one)
{
	const QueueKind kind = is_meant_for_work(firing, one.timers) ? QueueKind::work : QueueKind::log;
	QueueRow queue;

	queue_ensure(&one.timers->tenant, one.timers->queue, setting_auto_create, &queue, kind,
				 kind == QueueKind::log && is_default_partition(one.timers->partition));
}

/* A queue that could not be created. */
struct MissingQueue
{
	DueTimer timer; /* a copy, because the batch is compacted */
	const ErrorData *error;
};

/* Remove the timers of such queues from the batch, and treat the error as theirs. */
void
fail_missing(Firing *firing, const LocalArray<MissingQueue> &missing)
{
	int kept = 0;

	for (DueTimer &timer : firing->batch)
	{
		const MissingQueue *queue = missing.begin();

		while (queue != missing.end() && !same_queue(&timer, &queue->timer))
			queue++;
		if (queue == missing.end())
			firing->batch.timers[kept++] = timer;
		else if (failure_of(queue->error->sqlerrcode) == Failure::conflict)
			hold_part({&timer, 1}, queue->error);
		else if (failure_of(queue->error->sqlerrcode) == Failure::system)
			pause_at(firing, {&timer, 1}, queue->error);
		else
			postpone(firing, &timer, queue->error);
	}
	firing->batch.count = kept;
}

/* Create missing queues in name order, before any timer is locked. Overdue timers create none. */
void
create_queues(Firing *firing, TimestampTz overdue)
{
	DueTimer **wanted = (DueTimer **) palloc(sizeof(DueTimer *) * (Size) firing->batch.count);
	int count = 0;
	LocalArray<MissingQueue> missing = {};
	QueueRow queue;

	firing->batch.each_run(same_queue, [&](TimerSpan run) {
		if (!is_overdue(run.timers, overdue))
			wanted[count++] = run.timers;
	});
	std::sort(wanted, wanted + count,
			  [](const DueTimer *left, const DueTimer *right) { return due_queue_order(left, right) < 0; });
	for (int i = 0; i < count; i++)
	{
		const core::Micros began = monotonic_now();
		DueTimer *timer = wanted[i];
		const ErrorData *error;

		if ((i > 0 && same_queue(wanted[i - 1], timer)) || queue_find(&timer->tenant, timer->queue, &queue))
			continue;
		if (firing->lost >= max_lost)
		{
			/* we have waited long enough for other creators; later steps try these one by one */
			hold_part({timer, 1}, nullptr);
			continue;
		}
		firing->wait = firing->lost == 0 ? first_wait : later_wait;
		error = attempt(firing, {timer, 1}, create_queue);
		if (error == nullptr)
			firing->step->made++;
		else
		{
			if (failure_of(error->sqlerrcode) == Failure::conflict)
				firing->lost += monotonic_now() - began;
			missing.append({*timer, error});
		}
	}
	fail_missing(firing, missing);
}

/* Delete and log the timers that exceed queen.overdue_limit. */
void
drop_overdue(Firing *firing, TimestampTz before)
{
	int left = 0;

	for (int i = 0; i < firing->batch.count; i++)
	{
		DueTimer *timer = &firing->batch.timers[i];
		const TimerName name = {&timer->tenant, timer->queue, timer->key};
		TimerRow row;

		if (!is_overdue(timer, before))
			firing->batch.timers[left++] = *timer;
		else if (keyed_row_find(&firing->timers, &name, firing->snapshot, &row) &&
				 delete_row_unless_locked(firing->timers.table, &timer->tid, firing->snapshot))
		{
			job_end_delayed(&row, JobEnd::expired);
			firing->step->dropped++;
			timer_counts_note(timer, 1, TimerEnd::dropped);
			ereport(LOG, (errmsg("queen: dropped timer \"%s\" of queue \"%s\", which was due at %s", timer->key.data,
								 timer->queue.data, timestamptz_to_str(timer->deliver_at)),
						  errdetail("queen.overdue_limit is %d s.", setting_overdue_limit)));
		}
	}
	firing->batch.count = left;
	CommandCounterIncrement();
}

void
run_step(int64 most, FireStep *step)
{
	const int rows = (int) Min(most, (int64) setting_timer_batch);
	const TimestampTz now = GetCurrentTimestamp();
	const TimestampTz overdue =
		setting_overdue_limit > 0 ? now - (int64) setting_overdue_limit * USECS_PER_SEC : DT_NOBEGIN;
	TimestampTz woken_for;
	core::Micros retry_at;
	Firing firing = {step};

	Assert(IsTransactionState());
	*step = {};
	if (push_buffer_count() > 0)
		ereport(ERROR, (errcode(ERRCODE_INVALID_TRANSACTION_STATE),
						errmsg("cannot deliver timers after a push in the same transaction"),
						errhint("Call queen.fire_timers() in a transaction of its own.")));
	/* read the reported time before the snapshot, so that the snapshot sees the timers behind it */
	woken_for = timer_wakeup_heard();
	if (woken_for != DT_NOEND)
		due_lower(woken_for);
	timer_table_open(&firing.timers, RowExclusiveLock);
	firing.snapshot = register_latest_snapshot();
	due_collect(&firing.timers, firing.snapshot, now, rows, max_bytes, &firing.batch);
	step->more = firing.batch.more;
	step->next = firing.batch.next;
	step->complete = firing.batch.complete;
	if (firing.batch.count > 0)
	{
		timer_fire_begin();
		create_queues(&firing, overdue);
		if (step->made > 0)
		{
			/* new queues get a step of their own */
			give_back(firing.batch);
			step->more = true;
		}
		else
		{
			drop_overdue(&firing, overdue);
			fire_batch(&firing);
		}
	}
	/* last, because this step may have found a queue locked */
	retry_at = locked_queues_next();
	if (retry_at != core::never)
		step->next = Min(step->next, GetCurrentTimestamp() + (retry_at - monotonic_now()));
	UnregisterSnapshot(firing.snapshot);
	timer_table_close(&firing.timers);
}

} // namespace

void
fire_step(int64 most, FireStep *step)
{
	const MemoryContext caller = CurrentMemoryContext;

	timer_outage_watch();
	PG_TRY();
	{
		run_step(most, step);
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(caller);
		timer_outage_note(CopyErrorData());
		PG_RE_THROW();
	}
	PG_END_TRY();
}

/* queen.fire_timers(max_rows) returns bigint */
SQL_FUNCTION(queen_fire_timers)
{
	MemoryContext per_step = AllocSetContextCreate(CurrentMemoryContext, "queen fire", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller;
	int64 left;
	int64 fired = 0;
	FireStep step;

	guard_write("queen.fire_timers()");
	left = count_argument(fcinfo, 0, "max_rows", 1, PG_INT32_MAX);
	/* a timer could create a queue that is about to be loaded */
	if (!loading_hold_off())
	{
		ereport(NOTICE,
				(errmsg("a session is loading rows into queen's tables; no timers are delivered until it ends")));
		return Int64GetDatum(0);
	}
	locked_queues_forget();
	due_from_bottom();
	caller = MemoryContextSwitchTo(per_step);
	do
	{
		CHECK_FOR_INTERRUPTS();
		MemoryContextReset(per_step);
		run_step(left, &step);
		fired += step.fired;
		left -= step.fired;
	} while (step.more && !step.paused && left > 0);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(per_step);
	fan_in_settle();
	return Int64GetDatum(fired);
}

} // namespace queen
