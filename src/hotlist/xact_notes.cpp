/*
 * xact_notes.cpp: this transaction's check-outs and pending updates of the hot-list. See xact_notes.h and README.md.
 *
 * Adding a note raises for memory. The participant's functions never raise, allocate or read a catalog; they take
 * LWLocks of the pool and the gates, each for a bounded number of steps. Runs in every process that runs transactions.
 */
#include "hotlist/xact_notes.h"

#include "server/clock.h"
#include "server/memory/kept_array.h"
#include "wakeup/board.h"

namespace queen
{

namespace hot = core::hotlist;

namespace
{

enum class HotlistNoteKind : uint8
{
	nothing, /* settled, or folded into a later note */
	held,	 /* checked out by a call that has not ended */
	at_end,	 /* checked out, its outcome waits for the commit */
	acknowledged,
	pending,
	touched,
	owe_group,
	owe_queue,
	owe_all,
	forget_group,
	forget_queue,
	tell_all,
	tell_event,
	tell_everybody,
};

struct HotlistNote
{
	HotlistNoteKind kind;
	SubTransactionId sub;
	hot::RingKey key;
	hot::RingRef ring;
	hot::Taken taken; /* has the partition, unless the note is about whole rings */
	uint64 gate;	  /* the key to wake */
	hot::Outcome outcome;
};

/* Past many_notes, partitions are no longer noted one by one; past max_notes, neither are rings (README.md). */
constexpr uint32 many_notes = 10000;
constexpr uint32 max_notes = many_notes + 1000;
constexpr uint32 kept_notes = 256; /* room that stays between transactions */

constinit KeptArray<HotlistNote, kept_notes> notes = {};
constinit uint32 compact_at = kept_notes;
constinit bool changed = false;

/* Remove settled notes. This renumbers the rest, so no NoteNumber may be in use. */
void
compact()
{
	uint32 left = 0;

	for (uint32 i = 0; i < notes.count; i++)
		if (notes.items[i].kind != HotlistNoteKind::nothing)
			notes.items[left++] = notes.items[i];
	notes.count = left;
	compact_at = Max(kept_notes, left * 2);
}

HotlistNote *
add(HotlistNoteKind kind, const hot::RingKey &key)
{
	kept_array_reserve(&notes, 1);
	notes.items[notes.count] = {kind, GetCurrentSubTransactionId(), key};
	return &notes.items[notes.count++];
}

/* Note that a walk is owed, unless a recent note says so. Past max_notes, all rings of the installation owe one. */
void
owe(HotlistNoteKind kind, const hot::RingKey &key)
{
	constexpr uint32 look_back = 16;

	if (notes.count >= max_notes)
		kind = HotlistNoteKind::owe_all;
	for (uint32 i = 0; i < look_back && i < notes.count; i++)
	{
		const HotlistNote *note = &notes.items[notes.count - 1 - i];

		if (note->kind == kind && note->sub == GetCurrentSubTransactionId() &&
			(note->key == key ||
			 (kind == HotlistNoteKind::owe_all && note->key.queue.install_id == key.queue.install_id)))
			return;
	}
	(void) add(kind, key);
}

/* Note a wake. Consecutive wakes for one key in one sub-transaction are merged. */
void
tell(HotlistNoteKind kind, uint64 gate)
{
	if (notes.count > 0 && notes.items[notes.count - 1].kind == kind && notes.items[notes.count - 1].gate == gate &&
		notes.items[notes.count - 1].sub == GetCurrentSubTransactionId())
		return;
	if (notes.count >= many_notes)
		owe(HotlistNoteKind::tell_everybody, {});
	else
		add(kind, {})->gate = gate;
}

void
note_partition(HotlistNoteKind kind, const hot::RingKey &key, int64 partition_id, uint64 lease_number = 0)
{
	if (notes.count >= many_notes && kind == HotlistNoteKind::pending)
		owe(HotlistNoteKind::owe_group, key);
	else if (notes.count < many_notes)
	{
		HotlistNote *note = add(kind, key);

		note->taken.partition_id = partition_id;
		note->outcome.lease_number = lease_number;
	}
}

bool
enabled()
{
	return hotlist_exists() || gates_exist();
}

/* Wake the processes that wait, without a ring, for the note's subject. */
void
tell_gates(const HotlistNote *note)
{
	const Oid install_id = note->key.queue.install_id;
	const int64 queue_id = note->key.queue.queue_id;

	switch (note->kind)
	{
		case HotlistNoteKind::tell_event:
			gates_tell_event(note->gate);
			break;
		case HotlistNoteKind::tell_all:
			gates_tell_all(note->gate);
			break;
		case HotlistNoteKind::owe_queue:
			if (gates_bucket_waiters())
				gates_tell_all(gate_key(News::queue, install_id, queue_id));
			gates_tell_event(gate_key(News::queue_event, install_id, queue_id));
			break;
		case HotlistNoteKind::owe_all:
		case HotlistNoteKind::tell_everybody:
			gates_tell_everybody();
			break;
		case HotlistNoteKind::at_end:
		case HotlistNoteKind::acknowledged:
		case HotlistNoteKind::pending:
		case HotlistNoteKind::touched:
			if (!gates_bucket_waiters())
				break;
			gates_tell(gate_key(News::partition, install_id, queue_id, note->taken.partition_id), 1);
			gates_tell(gate_key(News::queue, install_id, queue_id), 1);
			break;
		case HotlistNoteKind::owe_group:
			if (gates_bucket_waiters())
				gates_tell_all(gate_key(News::queue, install_id, queue_id));
			break;
		case HotlistNoteKind::forget_group:
		case HotlistNoteKind::forget_queue:
			/* a waiter woken by the earlier event may have created a ring that was just forgotten */
			gates_tell_event(gate_key(News::queue_event, install_id, queue_id));
			break;
		default:
			break;
	}
}

void
give_back(const HotlistNote *note)
{
	(void) hot::check_in(hotlist(), note->ring, note->taken, {.reached = true}, monotonic_now(), hotlist_listener());
}

void
play_committed(const HotlistNote *note, hot::Micros now)
{
	const hot::Hotlist &list = hotlist();
	const hot::Listener &listener = hotlist_listener();
	const int64 partition_id = note->taken.partition_id;

	switch (note->kind)
	{
		case HotlistNoteKind::held:
			give_back(note);
			break;
		case HotlistNoteKind::at_end:
			(void) hot::check_in(list, note->ring, note->taken, note->outcome, now, listener);
			break;
		case HotlistNoteKind::acknowledged:
			hot::promote(list, note->key, partition_id, note->outcome.lease_number, now, listener);
			break;
		case HotlistNoteKind::pending:
			(void) hot::mark_ring(list, note->key, partition_id, now, listener);
			break;
		case HotlistNoteKind::touched:
			hot::unpark(list, note->key, partition_id, now, listener);
			break;
		case HotlistNoteKind::owe_group:
			hot::owe_ring(list, note->key, listener);
			break;
		case HotlistNoteKind::owe_queue:
			hot::owe_queue(list, note->key.queue, listener);
			break;
		case HotlistNoteKind::owe_all:
			hot::owe_install(list, note->key.queue.database, note->key.queue.install_id, listener);
			break;
		case HotlistNoteKind::forget_group:
			hot::forget_ring(list, note->key);
			break;
		case HotlistNoteKind::forget_queue:
			hot::forget_queue(list, note->key.queue);
			break;
		case HotlistNoteKind::nothing:
		case HotlistNoteKind::tell_all:
		case HotlistNoteKind::tell_event:
		case HotlistNoteKind::tell_everybody:
			break;
	}
}

void
play_aborted(const HotlistNote *note, hot::Micros now)
{
	switch (note->kind)
	{
		case HotlistNoteKind::held:
		case HotlistNoteKind::at_end:
			give_back(note);
			break;
		case HotlistNoteKind::acknowledged:
		case HotlistNoteKind::pending:
		case HotlistNoteKind::touched:
			hot::unpark(hotlist(), note->key, note->taken.partition_id, now, hotlist_listener());
			break;
		default:
			break;
	}
}

/* An abort wakes waiters too, because they may have skipped rows that this transaction had locked. */
void
play(const HotlistNote *note, bool committed, hot::Micros now)
{
	if (hotlist_exists() && committed)
		play_committed(note, now);
	else if (hotlist_exists())
		play_aborted(note, now);
	tell_gates(note);
	/* after creating or dropping a queue, this process may follow keys that no one will post */
	if (!committed && note->kind == HotlistNoteKind::tell_event && board_is_mine())
		board_post_own(0);
}

void
ended(bool committed)
{
	const hot::Micros now = notes.count > 0 ? monotonic_now() : 0;

	for (uint32 i = 0; i < notes.count; i++)
		play(&notes.items[i], committed, now);
	if (notes.count > 0)
		gates_parked();
	compact_at = kept_notes;
	changed = false;
	kept_array_clear(&notes);
}

void
sub_aborted(SubTransactionId self)
{
	const hot::Micros now = notes.count > 0 ? monotonic_now() : 0;

	while (const HotlistNote *note = kept_array_take(&notes, self))
		play(note, false, now);
}

} // namespace

const TransactionParticipant xact_notes_participant = {
	nullptr, nullptr, ended, nullptr, kept_array_sub_committed<notes>, sub_aborted};

uint32
xact_notes_take(const ServedRing *served, uint32 most, uint64 want, NoteNumber *numbers, bool retries)
{
	hot::Taken taken[hotlist_max_taken];
	const SubTransactionId sub = GetCurrentSubTransactionId();
	uint32 got;

	Assert(most <= hotlist_max_taken);
	/* the end of the transaction gives back what is not settled */
	Assert(IsTransactionState());
	kept_array_reserve(&notes, most);
	/* nothing may raise until the candidates are noted */
	got = hot::take(hotlist(), served->ring, most, want, monotonic_now(), hotlist_owner(), taken, hotlist_listener(),
					retries);
	Assert(got <= most);
	for (uint32 i = 0; i < got; i++)
	{
		notes.items[notes.count] = {HotlistNoteKind::held, sub, served->key, served->ring, taken[i]};
		numbers[i] = notes.count++;
	}
	return got;
}

NoteNumber
xact_notes_begin_call()
{
	if (notes.count >= compact_at)
		compact();
	return notes.count;
}

int64
xact_notes_partition(NoteNumber number)
{
	return notes.items[number].taken.partition_id;
}

void
xact_notes_settle(NoteNumber number, const hot::Outcome &outcome)
{
	HotlistNote *note = &notes.items[number];

	note->kind = HotlistNoteKind::nothing;
	(void) hot::check_in(hotlist(), note->ring, note->taken, outcome, monotonic_now(), hotlist_listener());
	gates_parked();
}

void
xact_notes_settle_at_end(NoteNumber number, const hot::Outcome &outcome)
{
	const HotlistNote held = notes.items[number];
	HotlistNote *note;

	if (notes.count >= many_notes)
	{
		xact_notes_settle(number, {.verdict = core::Verdict::locked});
		return;
	}
	/* append, so that it is played after earlier acknowledgements */
	note = add(HotlistNoteKind::at_end, held.key);
	note->ring = held.ring;
	note->taken = held.taken;
	note->outcome = outcome;
	notes.items[number].kind = HotlistNoteKind::nothing;
}

bool
xact_notes_next_own(const ServedRing *served, NoteNumber *number)
{
	for (; *number < notes.count; (*number)++)
		if (notes.items[*number].kind == HotlistNoteKind::at_end && notes.items[*number].ring.id == served->ring.id)
			return true;
	return false;
}

void
xact_notes_acknowledged(Oid install_id, int64 queue_id, int64 group_id, int64 partition_id, uint64 number)
{
	if (enabled())
		note_partition(HotlistNoteKind::acknowledged, hotlist_ring_key(install_id, queue_id, group_id), partition_id,
					   number);
}

void
xact_notes_pending(Oid install_id, int64 queue_id, int64 group_id, int64 partition_id)
{
	if (enabled())
		note_partition(HotlistNoteKind::pending, hotlist_ring_key(install_id, queue_id, group_id), partition_id);
}

void
xact_notes_touched(Oid install_id, int64 queue_id, int64 group_id, int64 partition_id)
{
	if (enabled())
		note_partition(HotlistNoteKind::touched, hotlist_ring_key(install_id, queue_id, group_id), partition_id);
}

void
xact_notes_owe_queue(Oid install_id, int64 queue_id)
{
	if (enabled())
		owe(HotlistNoteKind::owe_queue, hotlist_ring_key(install_id, queue_id, 0));
}

void
xact_notes_owe_all(Oid install_id)
{
	if (enabled())
		owe(HotlistNoteKind::owe_all, hotlist_ring_key(install_id, 0, 0));
	if (board_is_mine())
		board_post_own(0);
}

void
xact_notes_forget_group(Oid install_id, int64 queue_id, int64 group_id)
{
	if (enabled())
		(void) add(HotlistNoteKind::forget_group, hotlist_ring_key(install_id, queue_id, group_id));
}

void
xact_notes_forget_queue(Oid install_id, int64 queue_id)
{
	if (enabled())
		(void) add(HotlistNoteKind::forget_queue, hotlist_ring_key(install_id, queue_id, 0));
}

void
xact_notes_tell_all(uint64 work)
{
	if (gates_exist())
		tell(HotlistNoteKind::tell_all, work);
}

void
xact_notes_tell_event(uint64 event)
{
	if (gates_exist())
		tell(HotlistNoteKind::tell_event, event);
	if (board_is_mine())
		board_post_own(event);
}

void
xact_notes_set_changed()
{
	changed = true;
}

bool
xact_notes_has_changed()
{
	return changed;
}

} // namespace queen
