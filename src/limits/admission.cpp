/*
 * admission.cpp: the limits of a queue, and what a transaction has done under them. See admission.h.
 *
 * Raises, except in the participant. Locks: the ledger's, briefly; LockClass::limits during a load. Runs in backends,
 * and admission_release also in the keeper.
 */
#include "limits/admission.h"

#include "hotlist/gates.h"
#include "server/clock.h"
#include "server/kept_array.h"
#include "server/locks.h"
#include "server/relations.h"

namespace queen
{

namespace
{

using ledger::Ledger;
using ledger::Now;
using ledger::Scope;

/* Makes the next call load the scope. */
constexpr int64 outdated = -1;

/* A permit that this transaction has pinned. A note without a pin makes the transaction's end outdate the scope. */
struct PermitNote
{
	ledger::ScopeId scope;
	int64 queue_id;
	SubTransactionId sub;
	ledger::Pin pin;
	TimestampTz until; /* the end of the lease if the transaction commits */
	bool too_soon;	   /* the committed lease ends while a refused consumer sleeps */
};

constinit KeptArray<PermitNote, 16> notes = {};

/* Room must be reserved before the permit is pinned. */
void
note_pin(const ledger::ScopeId &scope, int64 queue_id, const ledger::Pin &pin, TimestampTz until)
{
	Assert(notes.count < notes.room);
	/* only the end of a transaction unpins */
	Assert(IsTransactionState());
	if (pin.tick != 0)
		notes.items[notes.count++] = {scope, queue_id, GetCurrentSubTransactionId(), pin, until};
}

/* A consumer of a group may want one partition only, so all of them look. */
void
wake(const ledger::ScopeId &scope, int64 queue_id)
{
	if (!gates_bucket_waiters())
		return;
	if (scope.group_id != 0)
		gates_tell_all(admission_gate(scope));
	else
		gates_tell(gate_key(News::queue, scope.install_id, queue_id), 1);
}

/* End the notes from first on. One lock covers all, since a release may have paid for a later delivery. */
void
unpin_from(uint32 first, bool committed)
{
	Assert(first <= notes.count);
	if (first == notes.count)
		return;
	with_ledger([&](Ledger &data) {
		for (uint32 i = notes.count; i-- > first;)
		{
			PermitNote *note = &notes.items[i];
			Scope *scope = ledger::scope_find(data, note->scope);

			if (scope != nullptr && note->pin.tick != 0)
				ledger::unpin(data, *scope, note->pin, committed, note->until);
			else if (scope != nullptr && scope->version != 0)
				scope->version = outdated;
			note->too_soon = committed && scope != nullptr && ledger::ends_before_awaited(data, *scope, note->pin.id);
		}
		/* those that we wake will say again how long they sleep */
		for (uint32 i = first; i < notes.count; i++)
			if (notes.items[i].too_soon)
				ledger::scope_find(data, notes.items[i].scope)->awaited = 0;
	});
	for (uint32 i = first; i < notes.count; i++)
		if (!committed || notes.items[i].until == 0 || notes.items[i].too_soon)
			wake(notes.items[i].scope, notes.items[i].queue_id);
	notes.count = first;
}

void
ended(bool committed)
{
	unpin_from(0, committed);
	kept_array_clear(&notes);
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
	check, /* a full scope may count leases that ended unreported, for example by a DELETE */
	yes,
};

LoadDue
load_due(const Scope &scope, int64 version, Now now)
{
	if ((scope.version != version || scope.lifted) && !scope.too_large)
		return LoadDue::yes;
	if (!scope.refused && scope.loading == 0)
		return LoadDue::no;
	return now.steady >= Max(scope.loaded_at + core::bottom_interval, shared_ledger->next_check) ? LoadDue::check
																								 : LoadDue::no;
}

/* Another session may have changed the limits again, and loaded them. */
bool
is_current(const QueueRow *queue)
{
	QueueRow now;

	return !queue_find_by_id(queue->queue_id, &now) || now.version == queue->version;
}

/* The leases that exist, whichever transactions commit. Only the second snapshot sees those that ours has ended. */
Leases
possible_leases(const ledger::ScopeId &scope, ReadLeases read_leases)
{
	Leases leases = {};
	SnapshotData dirty;
	Snapshot committed;

	InitDirtySnapshot(dirty);
	read_leases(scope, &dirty, &leases);
	committed = register_latest_snapshot();
	committed->curcid = FirstCommandId;
	read_leases(scope, committed, &leases);
	UnregisterSnapshot(committed);
	return leases;
}

void
load(const Admission *admission, const QueueRow *queue, ReadLeases read_leases)
{
	ledger::Load found = {0, admission->limits, queue->version, {}, {}};
	const bool current = is_current(queue);
	const core::Micros began = monotonic_now();
	bool first = false;
	bool changed = false;

	Assert(admission->limited && holds_lock(lock_tag(LockClass::limits, hash_of(admission->scope)), ExclusiveLock));
	enter_scope(admission->scope, [&](Ledger &data, Scope &scope, Now now) {
		first = scope.version == 0;
		changed = scope.version != found.version && scope.version != outdated;
		if ((current || first) && load_due(scope, found.version, now) != LoadDue::no)
			found.tick = ledger::load_begin(data, scope);
		if (found.limits.count_permits())
			has_permits(admission->scope) = true;
	});
	if (found.tick == 0)
		return;
	if (found.limits.count_permits())
	{
		const Leases leases = possible_leases(admission->scope, read_leases);

		found.leases = {leases.items, (Size) leases.count};
		/* we may have ended leases before they had permits */
		kept_array_reserve(&notes, 1);
		if (changed && TransactionIdIsValid(GetTopTransactionIdIfAny()))
			notes.items[notes.count++] = {admission->scope, queue->queue_id, GetCurrentSubTransactionId(), {}, 0};
	}
	if (first && found.limits.count_rates())
	{
		const Deliveries deliveries = rate_rows_read(queue->queue_id, admission->scope.group_id);

		found.deliveries = {deliveries.items, (Size) deliveries.count};
	}
	enter_scope(admission->scope, [&](Ledger &data, Scope &scope, Now now) {
		ledger::load_end(data, scope, found, now);
		shared_ledger->next_check = now.steady + Min(now.steady - began, USECS_PER_SEC) * core::bottom_share;
	});
}

Refusal
reported(Refusal why)
{
	static constinit core::Micros next_warning = 0;

	if (why == Refusal::memory && monotonic_now() >= next_warning)
	{
		next_warning = monotonic_now() + USECS_PER_MINUTE;
		ereport(WARNING, (errcode(ERRCODE_CONFIGURATION_LIMIT_EXCEEDED),
						  errmsg("deliveries are postponed because the shared memory for limits is full"),
						  errhint("Increase queen.limits_size.")));
	}
	return why;
}

} // namespace

const TransactionParticipant admission_participant = {
	nullptr, nullptr, ended, nullptr, kept_array_sub_committed<notes>, sub_aborted};

ledger::Limits
limits_of(const QueueOptions *options)
{
	return {
		{Max(options->max_in_flight, 0), Max(options->rate_limit, 0), options->rate_interval},
		{Max(options->max_in_flight_per_key, 0), Max(options->rate_limit_per_key, 0), options->rate_interval_per_key}};
}

void
admission_open(Admission *admission, const QueueRow *queue, int64 group_id, ReadLeases read_leases)
{
	LoadDue due = LoadDue::no;
	LOCKTAG tag;

	*admission = {};
	admission->limits = limits_of(&queue->options);
	admission->limited = admission->limits.count_permits() || admission->limits.count_rates();
	admission->scope =
		scope_id(own_install_id(), queue->kind == QueueKind::work ? queue->log_id : queue->queue_id, group_id);
	admission->queue_id = queue->queue_id;
	if (!admission->limited)
		return;
	if (shared_ledger == nullptr)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("could not enforce the limits of queue \"%s\" because queen is not preloaded", queue->name),
				 errhint("Add queen to shared_preload_libraries, or set the limits to \"off\".")));
	/* in the caller's memory context, which outlives those of single rows */
	admission->deliveries.reserve(1);
	enter_scope(admission->scope, [&](Ledger &, Scope &scope, Now now) { due = load_due(scope, queue->version, now); });
	tag = lock_tag(LockClass::limits, hash_of(admission->scope));
	if (due == LoadDue::yes)
		lock_wait(tag, ExclusiveLock);
	else if (due == LoadDue::no || !lock_try(tag, ExclusiveLock))
		return;
	load(admission, queue, read_leases);
	lock_release(tag, ExclusiveLock);
}

void
admission_close(Admission *admission)
{
	const auto interval = [](const ledger::Limit &limit) { return limit.rate > 0 ? limit.interval : 0; };

	if (admission->deliveries.count > 0)
		rate_rows_insert(admission->queue_id, admission->scope.group_id, admission->deliveries,
						 Max(interval(admission->limits.total), interval(admission->limits.per_key)));
}

Refusal
admission_check(const Admission *admission, int64 key)
{
	Refusal why = Refusal::memory;

	if (!admission->limited)
		return Refusal::none;
	enter_scope(admission->scope,
				[&](Ledger &data, Scope &scope, Now) { why = ledger::refusal(data, scope, MyProcPid, key); });
	return reported(why);
}

TimestampTz
admission_retry_at(const Admission *admission)
{
	TimestampTz at = DT_NOEND;

	/* without expiring anything, which the caller would then miss */
	if (admission->limited)
		find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
			const Now now = ledger_now();
			const core::Micros delay = ledger::await_expiry(data, scope, now);

			if (delay != ledger::never)
				at = now.wall + Max(delay, 0);
		});
	return at;
}

uint64
admission_gate(const ledger::ScopeId &scope)
{
	return gate_key(News::permit, scope.install_id, scope.id, scope.group_id);
}

Refusal
admission_begin(Admission *admission, int64 id, int64 key, int64 *messages)
{
	Refusal why = Refusal::memory;

	if (!admission->limited)
		return Refusal::none;
	kept_array_reserve(&notes, 1);
	admission->pin = {MyProcPid, id, key};
	enter_scope(admission->scope, [&](Ledger &data, Scope &scope, Now now) {
		why = ledger::admit(data, scope, admission->pin, messages, now);
		admission->at = now.steady;
	});
	admission->messages = *messages;
	note_pin(admission->scope, admission->queue_id, admission->pin, 0);
	return reported(why);
}

void
admission_end(Admission *admission, int64 delivered, TimestampTz until)
{
	const int64 key = admission->limits.per_key.rate > 0 ? admission->pin.key : ledger::no_key;
	Deliveries *deliveries = &admission->deliveries;

	if (admission->pin.tick != 0)
	{
		/* it is the last note, unless a user's trigger has called queen */
		PermitNote *note = &notes.items[notes.count - 1];

		while (note->pin.tick != admission->pin.tick)
		{
			Assert(note > notes.items);
			note--;
		}
		note->until = until;
		if (delivered == 0 && note == &notes.items[notes.count - 1])
			unpin_from(notes.count - 1, false);
	}
	if (!admission->limits.count_rates())
		return;
	if (delivered < admission->messages)
	{
		find_scope(admission->scope, [&](Ledger &data, Scope &scope) {
			ledger::refund(data, scope, key, admission->messages - delivered, admission->at);
		});
		wake(admission->scope, admission->queue_id);
	}
	if (delivered == 0 || (key == ledger::no_key && admission->limits.total.rate == 0))
		return;
	if (deliveries->count > 0 && deliveries->items[deliveries->count - 1].key == key)
		delivered += deliveries->items[--deliveries->count].messages;
	deliveries->append({key, delivered, GetCurrentTimestamp()});
}

bool
admission_extend(Admission *admission, int64 id, int64 key, bool own, TimestampTz was, TimestampTz until)
{
	ledger::Pin pin = {MyProcPid, id, key};
	Refusal why = Refusal::memory;

	if (!admission->limits.count_permits())
		return true;
	kept_array_reserve(&notes, 1);
	enter_scope(admission->scope,
				[&](Ledger &data, Scope &scope, Now now) { why = ledger::keep(data, scope, pin, was, own, now); });
	note_pin(admission->scope, admission->queue_id, pin, until);
	return reported(why) == Refusal::none;
}

void
admission_release(const ledger::ScopeId &scope, int64 queue_id, int64 id)
{
	ledger::Pin pin = {MyProcPid, id};

	if (shared_ledger == nullptr || !has_permits(scope))
		return;
	kept_array_reserve(&notes, 1);
	find_scope(scope, [&](Ledger &data, Scope &found) { ledger::release(data, found, pin); });
	note_pin(scope, queue_id, pin, 0);
}

void
admission_retire(const ledger::ScopeId &scope)
{
	find_scope(scope, ledger::retire);
}

} // namespace queen
