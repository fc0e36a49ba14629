/*
 * round.cpp: batches of a handler. See round.h and README.md.
 *
 * Raises. Locks: those of batch.cpp and of the function. Commits. Runs in handlers' processes and backends.
 */
#include "handlers/round.h"

#include "handlers/blame.h"
#include "handlers/call.h"
#include "handlers/watchdog.h"
#include "limits/admission.h"
#include "message/failed_deliveries.h"
#include "queue/event_counts.h"
#include "server/calls/errors.h"
#include "server/clock.h"
#include "server/processes/handler_slots.h"
#include "server/processes/loading.h"
#include "server/rights/guards.h"
#include "server/settings.h"
#include "server/transactions/timed_wait.h"
#include "wakeup/board.h"
#include "wakeup/gates.h"
#include "workqueue/take/take.h"

namespace queen
{

namespace
{

/* A message that may have caused the server's trouble lets the others go first. */
constexpr int64 doubtful_delay = 10 * USECS_PER_SEC;

/* A lease outlasts each call by at least this much, so that limits hold until the call's end has been recorded. */
constexpr int64 lease_margin = 30 * USECS_PER_SEC;

/* After a longer call, one commit less gains nothing. */
constexpr int64 short_call = USECS_PER_SEC / 100;

/* After so many, the process attends to its statistics and the postmaster. */
constexpr int max_chained_rounds = 50;

/* A take that calls of single events share is sized to last half of this time. What is left after all of it is given back. */
constexpr int64 shared_take_time = USECS_PER_SEC / 20;
constexpr int64 max_shared_take = 100;

struct Round
{
	HandlerRun *run;
	MemoryContext memory;
	Round *next;   /* if the commit of this round's call may take for the next round */
	bool is_taken; /* by the previous round */
	HandlerTarget target;
	Batch batch;
	int64 timeout;
	core::Micros leased_at;
	uint64 changes; /* the sum of counters, as may_call_again saw them last */
	bool has_failed;
	bool is_broken_off;
	Blame blame;	 /* for that, if not the message's */
	StepWatch watch; /* of the last call */
	const char *first_error;
	ErrorData *cancel; /* by the client */
};

int64
timeout_of(const HandlerRun *run, const QueueRow *queue)
{
	const HandlerRow *row = &run->row;
	const int64 of_role = run->role_timeout != 0 ? run->role_timeout : default_handler_timeout;
	const int64 wanted = row->timeout != 0						   ? row->timeout
						 : queue->options.time_limit != option_off ? queue->options.time_limit
																   : of_role;

	return Min(wanted, setting_max_handler_timeout * USECS_PER_SEC);
}

template <typename Fn>
void
with_tables(Fn fn)
{
	guard_take("a handler");
	PushActiveSnapshot(GetTransactionSnapshot());
	fn();
	PopActiveSnapshot();
	CommandCounterIncrement();
}

/* A commit that fails has been rolled back, and a new transaction has begun. */
ErrorData *
try_to_commit(const Round *round)
{
	MemoryContext context = CurrentMemoryContext;
	ErrorData *volatile error = nullptr;

	PG_TRY();
	{
		/* after a crash, a last attempt would be a dead letter, although others have seen its effect */
		if (round->batch.has_last_attempt || (round->next != nullptr && round->next->batch.items.count > 0))
			SPI_commit();
		else
			round->run->flush.commit();
	}
	PG_CATCH();
	{
		MemoryContextSwitchTo(context);
		error = copy_caught_error();
		FlushErrorState();
	}
	PG_END_TRY();
	return error;
}

HandlerOrder
order()
{
	return my_handler_slot != nullptr ? my_handler_slot->order : HandlerOrder::none;
}

bool
is_current(const HandlerRow *row)
{
	HandlerRow current;

	return handler_find(&row->tenant, name_from_cstring(row->queue), name_from_cstring(row->group), &current) &&
		   current.declared_at == row->declared_at;
}

/* Each change of a handler invalidates their table. Call it before anything accepts invalidations newer than the snapshot. */
bool
is_still_current(HandlerRun *run)
{
	const uint64 generation = relations_generation() + 1;

	if (run->current_in != generation && !is_current(&run->row))
		return false;
	run->current_in = generation;
	return true;
}

/* Set the round's target. Returns false if the handler may not run. */
bool
resolve(Round *round)
{
	HandlerRun *run = round->run;
	const core::Micros now = monotonic_now();
	const bool checks_tenant = now - run->tenant_checked_at >= USECS_PER_SEC / 10;

	if (!is_still_current(run) || handler_resolve(&run->row, &round->target, checks_tenant).message != nullptr ||
		round->target.role != GetUserId())
		return false;
	if (checks_tenant)
		run->tenant_checked_at = now;
	return true;
}

bool
has_limits(const Round *round)
{
	const ledger::Limits limits = limits_of(&round->target.queue);

	return limits.count_rates() || limits.count_permits();
}

/*
 * May calls of single events share a take? Limits count takes, not calls. A crash uses an attempt of each event in the take,
 * and must leave the others a call and a retry.
 */
bool
may_share(const Round *round)
{
	if (!round->run->commits || !round->run->row.is_of_log() || round->target.signature->is_array || has_limits(round))
		return false;

	QueueRow queue = round->target.queue;

	queue_options_add_defaults(&queue, round->target.group.library_defaults);
	return queue.options.max_deliveries > 2;
}

/* Returns false if the handler may not run. */
bool
take(Round *round)
{
	HandlerRun *run = round->run;
	const HandlerRow *row = &run->row;

	if (!resolve(round) || (my_handler_slot != nullptr && !loading_hold_off()))
		return false;
	round->leased_at = monotonic_now();
	if (!round->target.has_queue || round->target.is_paused)
		return true;
	round->timeout = timeout_of(run, &round->target.queue);
	round->batch = {row->is_of_log(),
					{.key = my_handler_slot != nullptr ? my_handler_slot->key : 0,
					 .lease_time = round->timeout + 2 * lease_margin}};

	const int64 size = run->single_rounds > 0					? 1
					   : run->take_size > 1 && may_share(round) ? run->take_size
																: row->max_messages;

	round->batch.is_shared = size > row->max_messages;
	batch_take(&round->batch, row, &round->target.queue, (int32) size);
	run->single_rounds -= run->single_rounds > 0;
	return true;
}

/*
 * Take the next round's jobs in this call's transaction. Neither may suffer from that: the take gives up on any trouble,
 * which the next round's own take then meets, and a commit that fails uses none of their attempts.
 */
void
take_ahead(const Round *round)
{
	Round *next = round->next;
	MemoryContext caller = MemoryContextSwitchTo(next->memory);
	/* a first round mostly leaves nothing, and a look needs none of the checks */
	const auto look_and_take = [&] {
		TimestampTz until;

		next->is_taken = (!round->is_taken && !take_has_work(&round->target.queue, &until)) || take(next);
	};

	AcceptInvalidationMessages();
	if (try_in_subtransaction([&] {
			failed_delivery_excuse_subtransaction();
			if (!run_with_timeout(1, false, [&] { with_tables(look_and_take); }))
				ereport(ERROR, (errcode(ERRCODE_LOCK_NOT_AVAILABLE), errmsg("the next jobs cannot be taken yet")));
		}) != nullptr)
		next->is_taken = false;
	MemoryContextSwitchTo(caller);
}

/* Drop what a failed commit had taken ahead. Returns true if the counts of that take may have caused the error. */
bool
drop_next(Round *round, const ErrorData *error)
{
	Round *next = std::exchange(round->next, nullptr);

	return next != nullptr && std::exchange(next->is_taken, false) &&
		   (error->sqlerrcode == errcode_counts_drifted || error->sqlerrcode == errcode_flush_timeout);
}

void
report(Round *round, BatchItems items, DeliveryEnd end, const char *error = nullptr, int64 delay = delay_of_queue)
{
	with_tables([&] { batch_report(&round->batch, items, end, error, delay); });
	if (round->run->commits)
		round->run->flush.commit();
}

/* Those that have no verdict yet. */
BatchItems
items_from(const Round *round, BatchItems items)
{
	return {items.data(), round->batch.items.end()};
}

/* Call the function and complete its messages, in one transaction. Returns null if that has committed. */
ErrorData *
attempt(Round *round, BatchItems items)
{
	HandlerRun *run = round->run;
	const int64 rejected_before = events_rejected_here();
	const core::Micros began_at = monotonic_now();
	ErrorData *error = try_in_subtransaction([&] {
		watchdog_defer_cancels(false);
		with_tables([&] {
			items = batch_lock(&round->batch, items);
			if (items.empty())
				return;
			batch_count_delivery(&round->batch, &round->target, items);

			const Datum result = handler_call(&run->row, &round->target, items, run->commits, &round->watch);

			/* the function has caught the cancel */
			if (watchdog_interruption() != Interruption::none)
				ereport(ERROR, (errcode(ERRCODE_QUERY_CANCELED), errmsg("the handler was cancelled")));
			if (!batch_complete(&round->batch, items, result))
			{
				/* a function of single events would do so in each shared take */
				run->single_rounds = round->batch.is_shared ? PG_INT64_MAX : round->batch.items.count;
				round->is_broken_off = true;
				raise_wrong_state(errmsg("the handler has acknowledged messages that it was not given"));
			}
		});
	});

	/* a delivery that is rolled back would still count towards a rate, and a later job could get its permit */
	if (error == nullptr && round->next != nullptr && monotonic_now() - began_at < short_call &&
		order() == HandlerOrder::none && !ConfigReloadPending && !has_limits(round))
		take_ahead(round);
	if (error == nullptr && run->commits)
		error = try_to_commit(round);
	watchdog_defer_cancels(true);
	if (error == nullptr)
	{
		const int64 rejected = Min(events_rejected_here() - rejected_before, std::ssize(items));

		run->handled += std::ssize(items) - rejected;
		run->failed += rejected;
	}
	return error;
}

/* Is the failure none of the messages'? */
bool
must_break_off(Round *round, ErrorData *error, Interruption interruption)
{
	HandlerTarget now;
	bool has_obstacle = false;

	if (interruption == Interruption::client)
		round->cancel = error;
	AcceptInvalidationMessages();
	with_tables([&] {
		has_obstacle = handler_resolve(&round->run->row, &now).message != nullptr ||
					   now.function != round->target.function || now.function_xmin != round->target.function_xmin;
	});
	/* a shutdown may have failed the call through its parallel workers, before the watchdog saw it */
	return round->is_broken_off || order() == HandlerOrder::break_off || round->cancel != nullptr || has_obstacle;
}

void
explain_timeout(const Round *round, ErrorData *error)
{
	error->message = psprintf("the handler has exceeded its time limit of %s", interval_text(round->timeout));
	error->hint = pstrdup("Declare it with a longer timeout, up to queen.max_handler_timeout.");
}

void
fail(Round *round, BatchItems item, ErrorData *error)
{
	const HandlerRow *row = &round->run->row;
	/* nobody has decided that the partition may go on */
	const bool is_final = step_watch_is_final(&round->watch, error) && !row->is_of_log();

	report(round, item, is_final ? DeliveryEnd::fail : DeliveryEnd::retry, handler_error_text(error));
	round->run->failed++;
	round->has_failed = true;
	ereport(WARNING, (errcode(error->sqlerrcode), errmsg("handler %s of queue \"%s\" failed: %s",
														 handler_function_text(row), row->queue, error->message)));
}

/* Give back these items and those after them, since the error is not theirs. */
void
excuse(Round *round, BatchItems items, const ErrorData *error)
{
	const HandlerRow *row = &round->run->row;

	round->is_broken_off = true;
	if (round->blame == Blame::doubtful)
		report(round, items, DeliveryEnd::postpone, handler_error_text(error), doubtful_delay);
	report(round, items_from(round, items), DeliveryEnd::requeue);
	if (round->blame == Blame::session)
		return;
	if (my_handler_slot != nullptr)
		handler_note_trouble(psprintf("of trouble in the server: %s", error->message));
	ereport(WARNING, (errcode(error->sqlerrcode),
					  errmsg("handler %s of queue \"%s\" is held up by trouble in the server: %s",
							 handler_function_text(row), row->queue, error->message),
					  errdetail("Its messages wait, and have used no attempt.")));
}

/* The calls for a failing batch may take long. A turn ends only after a failed attempt, or the next would begin anew. */
bool
may_go_on(const Round *round)
{
	const HandlerRow *row = &round->run->row;
	HandlerTarget now;
	bool may = order() == HandlerOrder::none || (order() == HandlerOrder::leave && !round->has_failed);

	with_tables(
		[&] { may = may && is_current(row) && handler_resolve(row, &now).message == nullptr && !now.is_paused; });
	return may;
}

/* Halving finds the messages that fail in few calls, and keeps the order. */
void
handle(Round *round, BatchItems items)
{
	MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "queen handler call", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(memory);
	Interruption interruption;
	ErrorData *error;

	do
	{
		if (monotonic_now() - round->leased_at > lease_margin)
		{
			round->leased_at = monotonic_now();
			report(round, items_from(round, items), DeliveryEnd::extend);
		}
		if (my_handler_slot != nullptr)
			SetCurrentStatementStartTimestamp();
		round->watch = {memory};
		watchdog_begin_call(round->timeout);
		error = attempt(round, items);
		interruption = watchdog_end_call();
		blame_note_call(round->run, error);
		if (error != nullptr && interruption == Interruption::step_timeout)
			step_watch_time_out(&round->watch, error);
		if (error != nullptr)
			with_tables([&] {
				for (const BatchItem &item : items)
					step_watch_keep(&round->watch, error, &item.id, &item.lease);
			});
		if (my_handler_slot != nullptr)
			with_tables(handler_reset_session);
		else
			with_tables([&] { handler_drop_new_objects(round->run->client_objects); });
	} while (error != nullptr && ((drop_next(round, error) && interruption == Interruption::none) ||
								  interruption == Interruption::cancelled_job));
	/* the error has undone the call's count */
	if (error != nullptr)
		batch_count_delivery(&round->batch, &round->target, items);
	if (error != nullptr && interruption == Interruption::timeout)
		explain_timeout(round, error);
	round->is_broken_off = error != nullptr && must_break_off(round, error, interruption);
	if (error != nullptr && !round->is_broken_off && interruption == Interruption::none &&
		!step_watch_is_final(&round->watch, error))
		round->blame = blame_for(round->run, error, &round->batch, items);
	/* a new session would give the step one attempt more than its own */
	if (round->blame == Blame::session && round->watch.counted.step != nullptr)
		round->blame = Blame::message;
	if (round->is_broken_off)
		report(round, items_from(round, items), DeliveryEnd::requeue);
	else if (round->blame != Blame::message)
		excuse(round, items, error);
	else if (error != nullptr && items.size() == 1)
		fail(round, items, error);
	MemoryContextSwitchTo(caller);
	if (error != nullptr && round->first_error == nullptr)
		round->first_error = pstrdup(error->message);
	if (round->cancel != nullptr)
		ReThrowError(round->cancel);
	MemoryContextDelete(memory);
	if (error == nullptr || items.size() == 1)
		return;

	/* each half with a message that hangs would take the whole time again */
	const Size part = interruption == Interruption::timeout || interruption == Interruption::step_timeout
						  ? 1
						  : (items.size() + 1) / 2;

	for (Size first = 0; first < items.size() && !round->is_broken_off; first += part)
	{
		const BatchItems next = items.subspan(first, Min(part, items.size() - first));

		round->is_broken_off = !may_go_on(round);
		if (round->is_broken_off)
			report(round, items_from(round, next), DeliveryEnd::requeue);
		else
			handle(round, next);
	}
}

/* Whatever would stop or shrink a new take also ends a shared one. Any such change invalidates a cache, or is news of the queue. */
bool
may_call_again(Round *round)
{
	const uint64 key = gate_key(News::queue_event, own_install_id(), round->target.queue.queue_id);
	const uint64 changes = board != nullptr ? SharedInvalidMessageCounter + board_epoch() + board_count(key) : 0;
	bool may = order() == HandlerOrder::none;

	if (may && (std::exchange(round->changes, changes) != changes || changes == 0))
		with_tables(
			[&] { may = resolve(round) && round->target.has_queue && !round->target.is_paused && may_share(round); });
	round->batch.group = may ? &round->target.group : nullptr;
	return may;
}

/* Give each event a call of its own, and let the next take's size follow their speed. */
void
handle_singly(Round *round, BatchItems items)
{
	HandlerRun *run = round->run;
	const core::Micros began_at = monotonic_now();
	int64 calls = 0;

	for (; !items.empty() && !round->is_broken_off; calls++)
	{
		const int64 handled_before = run->handled;
		Size used = 1;

		if (calls > 0 && (monotonic_now() - began_at > shared_take_time || !may_call_again(round)))
		{
			report(round, items, DeliveryEnd::requeue);
			break;
		}
		handle(round, items.first(1));
		/* no event may overtake one that has not been completed */
		while (run->handled == handled_before && !items[used - 1].ends_lease)
			used++;
		if (used > 1)
			report(round, items.subspan(1, used - 1), DeliveryEnd::requeue);
		items = items.subspan(used);
	}
	run->take_size =
		std::min({2 * calls, calls * shared_take_time / 2 / (monotonic_now() - began_at + 1), max_shared_take});
}

/* Returns false if the handler may not run. */
bool
play(Round *round)
{
	HandlerRun *run = round->run;
	bool may_run = round->is_taken;

	if (!round->is_taken)
		with_tables([&] { may_run = take(round); });

	const BatchItems items(round->batch.items.begin(), round->batch.items.end());

	watchdog_defer_cancels(true);
	if (my_handler_slot != nullptr && !items.empty())
	{
		my_handler_slot->running_since = GetCurrentTimestamp();
		my_handler_slot->batches = my_handler_slot->batches + 1;
	}
	if (run->commits && !round->is_taken)
		SPI_commit();
	/* whatever synchronous_commit says: a call that crashes the server must have used its attempt */
	if (run->commits && !items.empty())
		XLogFlush(XactLastCommitEnd);
	/* the previous call's commit can take long, and the checks of the take came before it */
	if (round->is_taken && !items.empty() && monotonic_now() - round->leased_at > short_call && !may_go_on(round))
		report(round, items, DeliveryEnd::requeue);
	else if (run->row.is_of_log() && (round->batch.is_shared || items.size() <= 1))
		handle_singly(round, items);
	else if (!items.empty())
		handle(round, items);
	if (my_handler_slot != nullptr)
		my_handler_slot->running_since = 0;
	/* no failed attempt tells of it, and deadlocks or timeouts may be taking most of the handler's time */
	if (round->first_error != nullptr && !round->has_failed && !round->is_broken_off)
		ereport(WARNING,
				(errcode(ERRCODE_WARNING),
				 errmsg("handler %s of queue \"%s\" failed for %d messages at once: %s",
						handler_function_text(&run->row), run->row.queue, round->batch.items.count, round->first_error),
				 errdetail("Calls with fewer messages have succeeded.")));
	return may_run;
}

} // namespace

RoundEnd
handler_rounds(HandlerRun *run)
{
	MemoryContext caller = CurrentMemoryContext;
	const auto new_round = [&] {
		return Round{run, AllocSetContextCreate(caller, "queen handler round", ALLOCSET_DEFAULT_SIZES)};
	};
	/* a log's partition becomes free only with the commit */
	const bool chains = my_handler_slot != nullptr && !run->row.is_of_log();
	Round next = new_round();
	RoundEnd end = RoundEnd::idle;
	bool goes_on = true;

	for (int i = 0; goes_on; i++)
	{
		Round round = std::exchange(next, new_round());

		round.next = chains && i < max_chained_rounds ? &next : nullptr;
		MemoryContextSwitchTo(round.memory);
		if (!play(&round))
			end = RoundEnd::barred;
		else if (round.blame != Blame::message)
			end = round.blame == Blame::session ? RoundEnd::stale : RoundEnd::troubled;
		/* after a burial, a transaction takes no more */
		else if (round.batch.items.count > 0 || (round.batch.has_more && run->commits))
		{
			if (end == RoundEnd::troubled)
				handler_note_trouble(nullptr);
			end = RoundEnd::more;
		}
		else if (round.is_taken)
			end = RoundEnd::drained;
		/* the next messages show whether it is the server's trouble; otherwise a few such would take all turns */
		goes_on = next.is_taken || (round.blame == Blame::doubtful && i < max_chained_rounds &&
									my_handler_slot != nullptr && order() == HandlerOrder::none);
		MemoryContextSwitchTo(caller);
		MemoryContextDelete(round.memory);
	}
	MemoryContextDelete(next.memory);
	watchdog_defer_cancels(false);
	return end;
}

} // namespace queen
