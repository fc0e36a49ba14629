/*
 * scan_marks.cpp: where scans start, skipped messages, and wakeups. See scan_marks.h and README.md.
 *
 * Notes raise only for memory, and the participant never does. Locks: briefly, the spinlock of a set of marks, and
 * those of the gates. Initialized in the postmaster; runs in every process that runs transactions.
 */
#include "workqueue/rows/scan_marks.h"

#include "limits/shared_ledger.h"
#include "server/memory/kept_array.h"
#include "server/memory/local_cache.h"
#include "server/memory/shared_cache.h"
#include "server/settings.h"
#include "wakeup/board.h"
#include "wakeup/gates.h"
#include "workqueue/rows/key_marks.h"
#include "workqueue/rows/queue_turns.h"
#include "workqueue/rows/retry_leads.h"

namespace queen
{

namespace
{

/* A queue's oldest skipped message, and the number of calls that have skipped any. */
struct Passed
{
	PassedBy by;
	uint32 times;
};

constexpr uint32 max_passes = 10;
constexpr Passed nothing_passed = {passed_none, 0};

struct MarkEntry
{
	core::LowMark mark;
	Passed passed; /* used only in a queue's entry: see queue_key */
};

/* 12,288 marks in about 3 MB, enough for 1,365 queues */
using Marks = SharedCache<MarkEntry, 1536, 8>;

constinit LocalCache<Passed, 251> passed_here = {}; /* by log; used without shared memory */

/* What a sub-transaction has done to an index. */
struct MarkNote
{
	MarkKey key;
	SubTransactionId sub;
	int64 queue_id;
	int64 inserted; /* the least key that it has added */
	int64 taken;	/* the least key that it has removed */
	uint32 ready;	/* messages that are available at once after a commit */
	uint32 back;	/* the same after a rollback */
	/* The transaction's own mark, since the shared one knows nothing of uncommitted keys. */
	int64 unpassed; /* its scans have left no added key below this … */
	int64 fresh;	/* … except those added since the last one began, of which this is the least */
	bool lost_keys; /* key_marks had no room for some of them */
};

/* If merging cannot free a quarter of these, the transaction's end forgets all marks and wakes all waiters. */
constexpr uint32 max_mark_notes = 10000;
constexpr uint32 kept_notes = 64;
constinit KeptArray<MarkNote, kept_notes> mark_notes = {};
constinit uint32 merge_at = kept_notes; /* merge the notes when there are this many */
constinit Oid overrun = InvalidOid;		/* the install_id for which notes are incomplete */

/* Single keys are key_marks' concern. */
bool
is_same(const MarkKey *a, const MarkKey *b)
{
	return a->log_id == b->log_id && a->priority == b->priority && a->index == b->index &&
		   a->install_id == b->install_id;
}

/* Call visit(note) for this transaction's notes of a mark. */
template <typename Visit>
void
each_note(const MarkKey *key, Visit visit)
{
	for (uint32 i = 0; i < mark_notes.count; i++)
		if (is_same(&mark_notes.items[i].key, key))
			visit(mark_notes.items[i]);
}

CacheKey
mark_cache_key(const MarkKey *key)
{
	return {key->install_id, key->log_id, key->priority * 8 + (int) key->index};
}

/* Call visit(entry) under its lock, if the key has an entry. */
template <typename Visit>
void
find_entry(const MarkKey *key, Visit visit)
{
	Marks::find(mark_cache_key(key), [&](Marks::Entry &entry) { visit(entry.value); });
}

/* The same, creating the entry if necessary. */
template <typename Visit>
void
find_or_create_entry(const MarkKey *key, Visit visit)
{
	Marks::insert(mark_cache_key(key), [&](Marks::Entry &entry, uint64 serial) {
		if (serial != 0)
		{
			entry.value.passed = nothing_passed;
			core::mark_begin(entry.value.mark, serial);
		}
		visit(entry.value);
	});
}

/* Does a lease or retry delay end before waiters would learn of it by their next poll? */
bool
is_due_before_poll(const MarkNote *note)
{
	return note->key.index == MarkedIndex::in_flight &&
		   note->inserted < GetCurrentTimestamp() + (int64) setting_wait_poll_interval * 1000;
}

/* Lower the mark first, because woken waiters start from it. */
void
apply_note(const MarkNote *note, bool committed)
{
	if (note->lost_keys)
		key_marks_forget(&note->key, note->queue_id);
	scan_mark_lower(&note->key, committed ? note->inserted : note->taken);
	if (note->queue_id != 0 && gates_bucket_waiters())
	{
		const uint64 key = gate_key(News::queue, note->key.install_id, note->queue_id);
		const uint32 ready = committed ? note->ready : note->back;

		if (ready > 0)
			gates_tell(key, ready);
		else if (committed && board_has_readers())
			board_post(key, is_due_before_poll(note) ? 1 : 0);
	}
}

void
apply_overrun()
{
	if (overrun == InvalidOid)
		return;
	each_scope(MyDatabaseId, [](ledger::Ledger &data, const ledger::ScopeId &, ledger::Scope &scope) {
		for (int lane = 0; lane < ledger::lane_count; lane++)
			ledger::forget_keys(data, scope, lane);
	});
	Marks::forget(MyDatabaseId, overrun);
	gates_tell_everybody();
}

void
ended(bool committed)
{
	for (uint32 i = 0; i < mark_notes.count; i++)
		apply_note(&mark_notes.items[i], committed);
	apply_overrun();
	overrun = InvalidOid;
	merge_at = kept_notes;
	kept_array_clear(&mark_notes);
}

void
sub_committed(SubTransactionId self, SubTransactionId parent)
{
	kept_array_reparent(&mark_notes, self, parent);
}

void
sub_aborted(SubTransactionId self)
{
	while (const MarkNote *note = kept_array_take(&mark_notes, self))
	{
		apply_note(note, false);
		/* what it has removed may have been added by its parents */
		if (note->key.index != MarkedIndex::keyed)
			each_note(&note->key,
					  [&](MarkNote &parent) { parent.fresh = Min(parent.fresh, Max(parent.inserted, note->taken)); });
	}
	/* changes without a note may belong to this subtransaction */
	apply_overrun();
}

/* The key under which a queue's skipped message is remembered. */
MarkKey
queue_key(Oid install_id, int64 log_id)
{
	return {install_id, log_id, 0, MarkedIndex::none};
}

void
note_passed(Passed *passed, const PassedBy *by)
{
	if (passed->times == 0 || by->since < passed->by.since)
		passed->by = *by;
	passed->times++;
}

bool
take_if_due(Passed *passed, PassedBy *due)
{
	if (passed->times < max_passes)
		return false;
	*due = passed->by;
	*passed = nothing_passed;
	return true;
}

/* The least key that this transaction has inserted, and that its scans have not passed. */
int64
least_own(const MarkKey *key)
{
	int64 least = core::mark_nothing;

	each_note(key, [&](const MarkNote &note) { least = std::min({least, note.unpassed, note.fresh}); });
	return least;
}

bool
is_before(const MarkKey &a, const MarkKey &b)
{
	return std::tie(a.log_id, a.priority, a.index, a.install_id) <
		   std::tie(b.log_id, b.priority, b.index, b.install_id);
}

/*
 * A released savepoint leaves its notes to its parent, which may have notes for the same keys. Merge them within each
 * subtransaction, whose notes are adjacent.
 */
void
merge_notes()
{
	uint32 kept = 0;
	uint32 end;

	for (uint32 first = 0; first < mark_notes.count; first = end)
	{
		const uint32 kept_first = kept;

		for (end = first + 1; end < mark_notes.count && mark_notes.items[end].sub == mark_notes.items[first].sub; end++)
			;
		std::sort(mark_notes.items + first, mark_notes.items + end,
				  [](const MarkNote &a, const MarkNote &b) { return is_before(a.key, b.key); });
		for (uint32 i = first; i < end; i++)
		{
			const MarkNote note = mark_notes.items[i];
			MarkNote *same = kept > kept_first ? &mark_notes.items[kept - 1] : nullptr;

			if (same == nullptr || !is_same(&same->key, &note.key))
			{
				mark_notes.items[kept++] = note;
				continue;
			}
			/* the cleaner notes no queue */
			if (same->queue_id == 0)
				same->queue_id = note.queue_id;
			same->inserted = Min(same->inserted, note.inserted);
			same->taken = Min(same->taken, note.taken);
			same->unpassed = Min(same->unpassed, note.unpassed);
			same->fresh = Min(same->fresh, note.fresh);
			same->ready += note.ready;
			same->back += note.back;
			same->lost_keys |= note.lost_keys;
		}
	}
	mark_notes.count = kept;
}

/* Find or create the note for a key. Returns null if there are too many. */
MarkNote *
note_of(const MarkKey *key, int64 queue_id)
{
	constexpr uint32 look_back = 16;
	const SubTransactionId sub = GetCurrentSubTransactionId();

	Assert(key->index != MarkedIndex::none);
	for (uint32 i = mark_notes.count; i > 0 && i + look_back > mark_notes.count; i--)
		if (mark_notes.items[i - 1].sub == sub && is_same(&mark_notes.items[i - 1].key, key))
			return &mark_notes.items[i - 1];
	if (mark_notes.count >= merge_at && overrun == InvalidOid)
	{
		merge_notes();
		merge_at = Min(Max(mark_notes.count * 2, kept_notes), max_mark_notes);
		if (mark_notes.count > max_mark_notes / 4 * 3)
			overrun = key->install_id;
	}
	/* overrun is set, so the note is not needed */
	if (mark_notes.count >= merge_at)
		return nullptr;
	Assert(mark_notes.count < max_mark_notes);
	kept_array_reserve(&mark_notes, 1);
	mark_notes.items[mark_notes.count] = {*key, sub, queue_id,			 core::mark_nothing, core::mark_nothing,
										  0,	0,	 core::mark_nothing, core::mark_nothing};
	return &mark_notes.items[mark_notes.count++];
}

/* One of the keys is mark_nothing. Returns null if there are too many notes. */
MarkNote *
note_change(const MarkKey *key, int64 queue_id, int64 inserted, int64 taken)
{
	MarkNote *note = note_of(key, queue_id);

	if (queue_id != 0 && board_is_mine())
		board_post_own(gate_key(News::queue, key->install_id, queue_id));
	if (note == nullptr)
		return nullptr;
	/* the cleaner notes no queue */
	if (note->queue_id == 0)
		note->queue_id = queue_id;
	note->inserted = Min(note->inserted, inserted);
	note->fresh = Min(note->fresh, inserted);
	note->taken = Min(note->taken, taken);
	if (key->key_hash != 0 && Marks::exists() && !key_marks_note(key, queue_id, inserted, taken))
		note->lost_keys = true;
	return note;
}

} // namespace

const TransactionParticipant scan_marks_participant = {nullptr, nullptr, ended, nullptr, sub_committed, sub_aborted};

void
scan_marks_init()
{
	Marks::init("queen claim marks");
	QueueTurns::init("queen queue turns");
	retry_leads_init();
}

void
marked_scan_begin(MarkedScan *scan, const MarkKey *key)
{
	/* the marks of single keys are in the ledger */
	Assert(key->index != MarkedIndex::none && key->key_hash == 0);
	*scan = {};
	scan->key = *key;
	scan->began = GetCurrentTimestamp();
	scan->from = core::mark_bottom;
	scan->marked = Marks::exists() && overrun == InvalidOid;
	if (!scan->marked)
		return;
	find_or_create_entry(key, [&](MarkEntry &found) { scan->ticket = core::mark_ticket(found.mark, scan->began); });
	scan->from = Min(scan->ticket.from, least_own(key));
	each_note(key, [](MarkNote &note) {
		note.unpassed = Min(note.unpassed, note.fresh);
		note.fresh = core::mark_nothing;
	});
}

int64
marked_scan_peek(const MarkKey *key)
{
	const TimestampTz now = GetCurrentTimestamp();
	int64 from = core::mark_bottom;

	if (!Marks::exists() || overrun != InvalidOid)
		return from;
	find_entry(key, [&](const MarkEntry &found) { from = core::mark_peek(found.mark, now); });
	return Min(from, least_own(key));
}

int64
scan_mark(const MarkKey *key)
{
	int64 mark = core::mark_bottom;

	find_entry(key, [&](const MarkEntry &found) { mark = found.mark.mark; });
	return mark;
}

void
scan_mark_lower(const MarkKey *key, int64 at)
{
	if (at != core::mark_nothing)
		find_entry(key, [&](MarkEntry &found) { core::mark_tell(found.mark, at); });
}

bool
scan_mark_has_lost_keys(const MarkKey *key)
{
	return std::any_of(mark_notes.items, mark_notes.items + mark_notes.count, [&](const MarkNote &note) {
		return note.lost_keys && note.inserted != core::mark_nothing && is_same(&note.key, key);
	});
}

bool
marked_scan_follows_mark(const MarkedScan *scan)
{
	return scan->marked && !scan->ticket.bottom && least_own(&scan->key) == core::mark_nothing;
}

int64
marked_scan_advance(const MarkedScan *scan, int64 key, int64 to)
{
	int64 mark = core::mark_bottom;

	if (scan->marked)
		find_entry(&scan->key, [&](MarkEntry &found) {
			mark = found.mark.mark;
			if (mark <= key)
				core::mark_advance(found.mark, scan->ticket, to);
		});
	return mark <= key || scan->ticket.bottom ? key : Max(key, Min(mark, least_own(&scan->key)));
}

void
marked_scan_end(const MarkedScan *scan, int64 left)
{
	const TimestampTz now = GetCurrentTimestamp();
	const int64 to_first = (scan->reached != 0 ? scan->reached : now) - scan->began;

	if (scan->marked)
		find_entry(&scan->key,
				   [&](MarkEntry &found) { core::mark_raise(found.mark, scan->ticket, left, now, to_first); });
	/* the scans of single keys have no marks here */
	if (scan->marked && scan->key.index != MarkedIndex::keyed)
		each_note(&scan->key, [&](MarkNote &note) { note.unpassed = Max(note.unpassed, left); });
}

bool
passed_by_due(Oid install_id, int64 log_id, PassedBy *due)
{
	const MarkKey key = queue_key(install_id, log_id);
	Passed *own = passed_here.find((uint64) log_id, install_id);
	bool is_due = own != nullptr && take_if_due(own, due);

	find_entry(&key, [&](MarkEntry &found) { is_due = take_if_due(&found.passed, due); });
	return is_due;
}

void
passed_by_note(const PassedBy *by)
{
	const MarkKey key = queue_key(by->key.install_id, by->key.log_id);

	Assert(by->since != DT_NOEND);
	if (!Marks::exists())
		note_passed(&passed_here.enter((uint64) key.log_id, key.install_id), by);
	else
		find_or_create_entry(&key, [&](MarkEntry &found) { note_passed(&found.passed, by); });
}

void
scan_mark_note_inserted(const MarkKey *key, int64 at, int64 queue_id, uint32 count)
{
	if (MarkNote *note = note_change(key, queue_id, at, core::mark_nothing))
		note->ready += count;
}

void
scan_mark_note_taken(const MarkKey *key, int64 at, int64 queue_id, uint32 count)
{
	if (MarkNote *note = note_change(key, queue_id, core::mark_nothing, at))
		note->back += count;
}

void
scan_mark_note_all(Oid install_id)
{
	overrun = install_id;
	if (board_is_mine())
		board_post_own(0);
}

} // namespace queen
