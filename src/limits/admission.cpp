/*
 * admission.cpp: the limits of a queue, and what a transaction has done under them. See admission.h.
 *
 * Raises, except in the participant. Locks: a ledger's, briefly; LockClass::limits during a load. Runs in backends,
 * and admission_release also in the keeper.
 */
#include "limits/admission.h"

#include "limits/overrides.h"
#include "server/clock.h"
#include "server/memory/kept_array.h"
#include "server/rights/rights.h"
#include "server/tables/relations.h"
#include "server/transactions/locks.h"
#include "server/transactions/test_mode.h"
#include "wakeup/gates.h"

namespace queen
{

namespace
{

using ledger::Ledger;
using ledger::Now;
using ledger::Question;
using ledger::Scope;
using ledger::Verdict;

/* A permit that this transaction has pinned. */
struct PermitNote
{
	ledger::ScopeId scope;
	SubTransactionId sub;
	ledger::Pin pin;
	TimestampTz until; /* the end of the lease if the transaction commits */
	bool too_soon;	   /* the committed lease ends while a refused consumer sleeps */
	bool extends;	   /* its row is written by the time of the next note */
};

constinit KeptArray<PermitNote, 16> notes = {};

/* The last notes are releases in one scope that the ledger has not seen yet. They pin nothing. */
constinit uint32 unreported = 0;
constexpr uint32 max_unreported = 128;

/* Room must be reserved before the permit is pinned. */
void
note_pin(const ledger::ScopeId &scope, const ledger::Pin &pin, TimestampTz until)
{
	Assert(notes.count < notes.room && unreported == 0);
	/* only the end of a transaction unpins */
	Assert(IsTransactionState());
	if (pin.tick != 0)
		notes.items[notes.count++] = {scope, GetCurrentSubTransactionId(), pin, until, false, until != 0};
}

/* The note's row has been written. */
void
spill_if_crowded(PermitNote *note)
{
	if (note->pin.crowded)
		find_scope(note->scope, [&](Ledger &data, Scope &scope) {
			ledger::spill(data, scope, note->pin, note->until, ledger_now());
		});
}

/* A consumer of a group may want one partition only, so all of them look. */
void
wake(const ledger::ScopeId &scope)
{
	if (!gates_bucket_waiters())
		return;
	if (scope.group_id != 0)
		gates_tell_all(admission_gate(scope));
	else
		gates_tell(gate_key(News::queue, scope.install_id, scope.queue_id), 1);
}

/* End one ledger's notes from first on. One lock covers all, since a release may have paid for a later delivery. */
void
unpin_in(int number, uint32 first, bool committed)
{
	with_ledger(number, [&](Ledger &data) {
		const Now now = ledger_now();

		for (uint32 i = notes.count; i-- > first;)
		{
			PermitNote *note = &notes.items[i];
			Scope *scope = ledger_of(note->scope) == number ? ledger::scope_find(data, note->scope) : nullptr;

			if (scope != nullptr)
				note->too_soon = ledger::unpin(data, *scope, note->pin, committed, note->until, now) && committed;
		}
		/* those that we wake will say again how long they sleep */
		for (uint32 i = first; i < notes.count; i++)
			if (notes.items[i].too_soon && ledger_of(notes.items[i].scope) == number)
				ledger::scope_find(data, notes.items[i].scope)->awaited = 0;
	});
}

void
unpin_from(uint32 first, bool committed)
{
	bool done[ledger::ledger_count] = {};

	Assert(first <= notes.count && (!committed || unreported == 0));
	for (; unreported > 0 && notes.count > first; unreported--)
		notes.count--;
	for (uint32 i = first; i < notes.count; i++)
		if (const int number = ledger_of(notes.items[i].scope); !done[number])
		{
			unpin_in(number, i, committed);
			done[number] = true;
		}
	for (uint32 i = first; i < notes.count; i++)
		if (!committed || notes.items[i].until == 0 || notes.items[i].too_soon)
			wake(notes.items[i].scope);
	notes.count = first;
}

void
ended(bool committed)
{
	unpin_from(0, committed);
	kept_array_clear(&notes);
	overrides_ended(committed);
}

void
sub_aborted(SubTransactionId self)
{
	uint32 first = notes.count;

	while (first > 0 && notes.items[first - 1].sub == self)
		first--;
	unpin_from(first, false);
}

uint64
hash_of(const ledger::ScopeId &scope)
{
	return hash_bytes_extended((const unsigned char *) &scope, sizeof(scope), 0);
}

volatile bool &
has_permits(const ledger::ScopeId &scope)
{
	return shared_ledger->has_permits[hash_of(scope) % lengthof(shared_ledger->has_permits)];
}

enum class LoadDue
{
	no,
	check, /* leases may have ended unreported, for example by a DELETE, or unlisted ones may fit again */
	yes,
};

LoadDue
load_due(const Scope &scope, int64 version, Now now)
{
	const auto next_check = (core::Micros) pg_atomic_read_u64(&shared_ledger->next_check);

	if (scope.version != version)
		return LoadDue::yes;
	if (!scope.limits.count_permits() || (!scope.refused && scope.unlisted == 0 && scope.loading == 0))
		return LoadDue::no;
	return now.steady >= Max(scope.loaded_at + core::bottom_interval, next_check) ? LoadDue::check : LoadDue::no;
}

/* Another session may have changed the limits again, and loaded them. */
bool
is_current(const Admission *admission)
{
	QueueRow now;

	return !queue_find_by_id(admission->scope.queue_id, &now) || now.version == admission->version;
}

void
load(const Admission *admission)
{
	const ledger::Limits &limits = admission->limits;
	const bool current = is_current(admission);
	const core::Micros began = monotonic_now();
	ledger::Load found = {{}, limits, admission->version, {}, {}, true};
	int64 max_deliveries = 0;
	bool first = false;

	Assert(admission->limited && holds_lock(admission_lock_tag(admission->scope), ExclusiveLock));
	enter_scope(admission->scope, [&](Ledger &data, Scope &scope, Now now) {
		first = scope.version == 0;
		max_deliveries = ledger::max_deliveries(data);
		if ((current || first) && load_due(scope, found.version, now) != LoadDue::no)
			found.question = ledger::load_begin(data, scope, found.version, now);
		if (limits.count_permits())
			has_permits(admission->scope) = true;
	});
	if (found.question.kind == Question::none)
		return;
	if (limits.count_permits())
	{
		const Leases leases =
			leases_read(admission->read_leases, admission->log_id, admission->scope.group_id, found.question, true);

		found.leases = {leases.items, (Size) leases.count};
	}
	if (first && limits.longest_interval() > 0)
	{
		Deliveries deliveries = {};

		found.all_deliveries =
			rate_rows_read(admission->scope, ledger::no_key, GetCurrentTimestamp() - limits.longest_interval(),
						   &deliveries, max_deliveries);
		found.deliveries = {deliveries.items, (Size) deliveries.count};
	}
	enter_scope(admission->scope, [&](Ledger &data, Scope &scope, Now now) {
		const core::Micros took = Min(now.steady - began, USECS_PER_SEC);

		ledger::load_end(data, scope, found, now);
		pg_atomic_write_u64(&shared_ledger->next_check, (uint64) (now.steady + took * core::bottom_share));
	});
}

void
load_if_due(const Admission *admission, LoadDue due)
{
	const LOCKTAG tag = admission_lock_tag(admission->scope);

	if (due == LoadDue::yes)
		lock_wait(tag, ExclusiveLock);
	else if (due == LoadDue::no || !lock_try(tag, ExclusiveLock))
		return;
	load(admission);
	lock_release(tag, ExclusiveLock);
}

/* Do what the ledger needs before it can decide. Returns false if that is impossible. */
bool
answer(Admission *admission, const Question &question)
{
	MemoryContext reading = AllocSetContextCreate(CurrentMemoryContext, "queen limits", ALLOCSET_DEFAULT_SIZES);
	MemoryContext caller = MemoryContextSwitchTo(reading);
	Deliveries rows = {};
	Leases leases = {};
	ledger::NextOverride next;
	bool answered = true;

	CHECK_FOR_INTERRUPTS();
	switch (question.kind)
	{
		case Question::none:
			break;
		case Question::load:
			load_if_due(admission, LoadDue::yes);
			break;
		case Question::leases:
			leases = leases_read(admission->read_leases, admission->log_id, admission->scope.group_id, question, false);
			find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
				ledger::weigh_leases(data, scope, admission->asker, question, {leases.items, (Size) leases.count},
									 ledger_now());
			});
			break;
		case Question::deliveries:
			(void) rate_rows_read(admission->scope, question.key, question.from, &rows);
			find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
				ledger::weigh_deliveries(data, scope, admission->asker, question, {rows.items, (Size) rows.count},
										 ledger_now());
			});
			break;
		case Question::overrides:
			next = override_from(admission->scope.queue_id, question.key);
			find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
				ledger::weigh_override(data, scope, admission->asker, question, next);
			});
			break;
		case Question::store:
			answered = rate_rows_store_unstored(admission->scope);
			break;
	}
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(reading);
	return answered;
}

void
warn_of_memory()
{
	static constinit core::Micros next_warning = 0;

	if (monotonic_now() < next_warning)
		return;
	next_warning = monotonic_now() + USECS_PER_MINUTE;
	ereport(WARNING,
			(errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
			 errmsg("deliveries are postponed because the shared memory for limits is full"),
			 errdetail("It holds deliveries that are not committed, and no background worker could store them."),
			 errhint("Increase queen.limits_size or max_worker_processes, or commit more often.")));
}

/* Call ask(ledger, scope, now) until its verdict has no question. */
template <typename Ask>
Refusal
decide(Admission *admission, Ask ask)
{
	Verdict verdict;

	do
	{
		verdict = {Refusal::memory};
		enter_scope(admission->scope, [&](Ledger &data, Scope &scope, Now now) { verdict = ask(data, scope, now); });
	} while (verdict.question.kind != Question::none && answer(admission, verdict.question));
	if (verdict.question.kind != Question::none || verdict.why == Refusal::memory)
	{
		verdict = {Refusal::memory, monotonic_now() + USECS_PER_SEC};
		warn_of_memory();
	}
	admission->why = verdict.why;
	admission->due = verdict.due;
	admission->retry_at = Min(admission->retry_at, verdict.due);
	return verdict.why;
}

/* The note of the last admission: the last one, unless a user's trigger has called queen. */
PermitNote *
note_of(const Admission *admission)
{
	PermitNote *note = &notes.items[notes.count - 1];

	while (note->pin.tick != admission->pin.tick || note->scope != admission->scope)
	{
		Assert(note > notes.items);
		note--;
	}
	return note;
}

void
end_charge(Admission *admission, int64 delivered)
{
	const ledger::Charge &charge = admission->charge;
	const int64 undelivered = admission->messages - delivered;
	Deliveries *deliveries = &admission->deliveries;

	/* what was not counted must not be refunded */
	if (charge.serial != 0 && (admission->messages > 1 || undelivered > 0))
		find_scope(admission->scope,
				   [&](Ledger &data, Scope &scope) { ledger::settle(data, scope, charge, undelivered); });
	if (undelivered > 0)
		wake(admission->scope);
	if (delivered == 0 || charge.serial == 0)
		return;
	if (charge.serial == admission->next_serial)
		admission->next_serial++;
	else
		delivered += deliveries->items[--deliveries->count].messages;
	deliveries->append({charge.key, charge.serial, delivered, charge.at.wall, charge.window});
}

} // namespace

const TransactionParticipant admission_participant = {
	nullptr, nullptr, ended, nullptr, kept_array_sub_committed<notes>, sub_aborted};

ledger::Limits
limits_of(const QueueRow *queue)
{
	const QueueOptions *options = &queue->options;

	return {
		{Max(options->max_in_flight, 0), Max(options->rate_limit, 0), options->rate_interval},
		{Max(options->max_in_flight_per_key, 0), Max(options->rate_limit_per_key, 0), options->rate_interval_per_key},
		overrides_of(queue)};
}

void
admission_open_to_look(Admission *admission, const QueueRow *queue, int64 group_id, ReadLeases read_leases)
{
	*admission = {};
	admission->limits = limits_of(queue);
	admission->limited =
		admission->limits.count_permits() || admission->limits.count_rates() || admission->limits.overrides.any;
	admission->scope = scope_id(own_install_id(), queue->queue_id, group_id);
	admission->version = queue->version;
	admission->log_id = queue->log_id;
	admission->read_leases = read_leases;
	admission->retry_at = ledger::never;
}

void
admission_open(Admission *admission, const QueueRow *queue, int64 group_id, ReadLeases read_leases)
{
	LoadDue due = LoadDue::no;

	admission_open_to_look(admission, queue, group_id, read_leases);
	admission->asker.owner = MyProcPid;
	admission->asker.changes_overrides = overrides_are_changed();
	/* a handler that runs in a test may take from any queue */
	admission->asker.ignores_rates =
		test_mode.is_on && role_may_call(GetUserId(), "drop_queue", Right::admin, name_from_cstring(queue->name));
	if (!admission->limited)
		return;
	if (shared_ledger == nullptr)
		raise_wrong_state(
			errmsg("could not enforce the limits of queue \"%s\" because queen is not preloaded", queue->name),
			errhint("Add queen to shared_preload_libraries, or set the limits to \"off\"."),
			admission->limits.overrides.any ? errdetail("queen.list_key_limits() shows limits of single keys.") : 0);
	/* in the caller's memory context, which outlives those of single rows */
	admission->deliveries.reserve(1);
	admission_release_now();
	ledger_sweep();
	enter_scope(admission->scope, [&](Ledger &data, Scope &scope, Now now) {
		due = load_due(scope, queue->version, now);
		admission->opened = data.tick;
		ledger::recall(data, scope, MyProcPid);
	});
	load_if_due(admission, due);
}

void
admission_close(Admission *admission)
{
	if (admission->deliveries.count > 0)
		rate_rows_insert(admission->scope, admission->deliveries, admission->interval);
}

Refusal
admission_check(Admission *admission, int64 key)
{
	if (!admission->limited)
		return Refusal::none;
	admission_release_now();
	return decide(admission, [&](Ledger &data, Scope &scope, Now now) {
		return ledger::check(data, scope, admission->asker, key, now);
	});
}

bool
admission_waits_long(const Admission *admission)
{
	const ledger::Limits &limits = admission->limits;

	return admission->why == Refusal::key_held ||
		   (admission->due != ledger::never && (limits.per_key.rate > 0 || limits.overrides.rate) &&
			admission->due - monotonic_now() > core::bottom_interval);
}

TimestampTz
admission_retry_at(const Admission *admission)
{
	const Now now = ledger_now();
	core::Micros delay;

	if (!admission->limited)
		return DT_NOEND;
	delay = admission->retry_at != ledger::never ? admission->retry_at - now.steady : ledger::never;
	find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
		const core::Micros until_expiry = ledger::await_expiry(data, scope, now);

		/* what has expired during the call may have been refused before */
		delay = scope.expired > admission->opened ? 0 : Min(delay, until_expiry);
	});
	return delay != ledger::never ? now.wall + Max(delay, 0) : DT_NOEND;
}

uint64
admission_gate(const ledger::ScopeId &scope)
{
	return gate_key(News::permit, scope.install_id, scope.queue_id, scope.group_id);
}

LOCKTAG
admission_lock_tag(const ledger::ScopeId &scope)
{
	return lock_tag(LockClass::limits, hash_of(scope));
}

Refusal
admission_begin(Admission *admission, int64 id, int64 key, int64 *messages)
{
	const Deliveries &deliveries = admission->deliveries;
	Refusal why;

	if (!admission->limited)
		return Refusal::none;
	admission_release_now();
	if (admission->next_serial == 0 && admission->limits.count_rates())
		admission->next_serial =
			rate_rows_draw_serials() | (admission->limits.total.rate == 0 ? ledger::serial_keys_only : 0);
	admission->pin = {MyProcPid, id, key};
	admission->charge = {ledger::no_key, admission->next_serial};
	if (deliveries.count > 0)
		admission->charge = {deliveries.end()[-1].key, admission->next_serial, deliveries.end()[-1].serial};
	kept_array_reserve(&notes, 1);
	why = decide(admission, [&](Ledger &data, Scope &scope, Now now) {
		ledger::Int admitted = *messages;

		admission->interval = scope.limits.longest_interval();

		const auto verdict =
			ledger::admit(data, scope, admission->asker, admission->pin, admission->charge, &admitted, now);

		*messages = admitted;
		return verdict;
	});
	admission->messages = *messages;
	note_pin(admission->scope, admission->pin, 0);
	return why;
}

void
admission_end(Admission *admission, int64 delivered, TimestampTz until)
{
	if (admission->pin.tick != 0)
	{
		PermitNote *note = note_of(admission);

		note->until = until;
		if (delivered == 0 && note == &notes.items[notes.count - 1])
			unpin_from(notes.count - 1, false);
		else
			spill_if_crowded(note);
	}
	if (admission->limits.count_rates())
		end_charge(admission, delivered);
}

bool
admission_extend(Admission *admission, int64 id, int64 key, bool own, TimestampTz was, TimestampTz until)
{
	ledger::Pin pin = {MyProcPid, id, key};
	Refusal why;

	if (!admission->limits.count_permits())
		return true;
	admission_release_now();
	if (notes.count > 0 && notes.items[notes.count - 1].extends)
		spill_if_crowded(&notes.items[notes.count - 1]);
	kept_array_reserve(&notes, 1);
	why = decide(admission, [&](Ledger &data, Scope &scope, Now now) {
		return ledger::keep(data, scope, admission->asker, pin, was, own, now);
	});
	note_pin(admission->scope, pin, until);
	return why == Refusal::none;
}

void
admission_release(const ledger::ScopeId &scope, int64 id, int64 key)
{
	admission_release_soon(scope, id, key);
	admission_release_now();
}

void
admission_release_soon(const ledger::ScopeId &scope, int64 id, int64 key)
{
	if (shared_ledger == nullptr || !has_permits(scope))
		return;
	if (unreported == max_unreported || (unreported > 0 && notes.items[notes.count - 1].scope != scope))
		admission_release_now();
	kept_array_reserve(&notes, 1);
	notes.items[notes.count++] = {scope, GetCurrentSubTransactionId(), {MyProcPid, id, key}};
	unreported++;
}

void
admission_release_now()
{
	if (unreported == 0)
		return;

	const std::span<PermitNote> releases = {notes.items + notes.count - unreported, unreported};

	find_scope(releases[0].scope, [&](Ledger &data, Scope &scope) {
		const Now now = ledger_now();

		for (PermitNote &note : releases)
			ledger::release(data, scope, note.pin, now);
	});
	notes.count -= unreported;
	unreported = 0;
	for (const PermitNote &note : releases)
		if (note.pin.tick != 0)
			notes.items[notes.count++] = note;
}

ledger::Override
admission_override(const Admission *admission, int64 key)
{
	return key != ledger::no_key && admission->limits.overrides.any ? override_find(admission->scope.queue_id, key)
																	: ledger::no_override;
}

bool
admission_standing(Admission *admission, int64 key, const ledger::Limit &limit, ledger::Standing *standing)
{
	bool known;

	do
	{
		known = false;
		find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
			const Now now = ledger_now();

			known = scope.version != 0;
			ledger::expire(data, scope, now);
			if (known)
				*standing = ledger::standing(data, scope, limit, admission->asker, key, now);
		});
	} while (known && standing->verdict.question.kind != Question::none &&
			 answer(admission, standing->verdict.question));
	return known;
}

} // namespace queen
