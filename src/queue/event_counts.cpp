/*
 * event_counts.cpp: event counters of queues and groups. See event_counts.h.
 *
 * Raises for memory, but never at the end of a transaction. Locks: one LWLock for each table, briefly: shared to add to
 * an object, exclusive to create or remove one. Laid out in the postmaster; runs in every process.
 */
#include "queue/event_counts.h"

#include "queue/priorities.h"
#include "server/memory/kept_array.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* Objects are spread over tables by hash, so that creating or removing one rarely blocks others. A power of two. */
constexpr uint32 table_count = 16;

struct EventCountsHeader
{
	LWLockPadded locks[table_count];
	int tranche;
	uint32 slots; /* of each table */
	TimestampTz since;
	std::atomic<uint64> lost;
};
constexpr Size head_size = CACHELINEALIGN(sizeof(EventCountsHeader));

constinit EventCountsHeader *head = nullptr;
constinit uint64 rejections = 0;

/* What a transaction has done to an object. */
struct EventNote
{
	core::EventObject object;
	SubTransactionId sub;
	core::EventAmounts amounts;
};

/* An object that was dropped, or has a new id. */
struct Removal
{
	core::EventObject object;
	int64 new_id; /* 0: it is gone */
	SubTransactionId sub;
};

/*
 * The notes are bounded so that a commit is. When the array is full, the notes of each object are merged. If there are
 * still too many, further ones are dropped and counted as lost.
 */
constexpr uint32 kept_notes = 16;
constexpr uint32 max_notes = kept_notes * 1024;
constexpr uint32 kept_removals = 4;
constinit KeptArray<EventNote, kept_notes> notes = {};
constinit KeptArray<Removal, kept_removals> removals = {};
constinit bool full = false;
constinit uint64 lost = 0;

/* The index of an object's note, by its hash. Only a hint. */
constinit uint32 hints[256] = {};

uint32
number_of(const core::EventObject &object)
{
	return core::event_hash(object) % table_count;
}

core::EventTable *
table_at(uint32 number)
{
	return (core::EventTable *) ((char *) head + head_size + core::event_table_size(head->slots) * number);
}

/* Call use(table) under the table's lock. It must not raise. */
template <typename Use>
void
with_table(uint32 number, LWLockMode mode, Use use)
{
	LWLockAcquire(&head->locks[number].lock, mode);
	use(*table_at(number));
	LWLockRelease(&head->locks[number].lock);
}

/* As many as the views can show, plus an eighth because the tables fill unevenly. */
uint32
slots_per_table()
{
	const int64 objects = (int64) setting_state_queues * priority_count + setting_state_groups;

	return (uint32) Max(objects * 9 / 8 / table_count, (int64) 16);
}

Size
measure()
{
	return head_size + core::event_table_size(slots_per_table()) * table_count;
}

void
lay_out(void *memory)
{
	memset(memory, 0, head_size);
	head = (EventCountsHeader *) memory;
	head->tranche = LWLockNewTrancheId("queen_event_counts");
	head->since = GetCurrentTimestamp();
	head->slots = slots_per_table();
	for (uint32 i = 0; i < table_count; i++)
	{
		LWLockInitialize(&head->locks[i].lock, head->tranche);
		(void) core::event_table_lay_out(table_at(i), head->slots);
	}
}

void
forget_database(Oid database)
{
	for (uint32 i = 0; i < table_count; i++)
		with_table(i, LW_EXCLUSIVE, [&](auto &table) { core::event_forget_database(table, database); });
}

void
count(const core::EventObject &object, const core::EventAmounts &amounts, TimestampTz now)
{
	const uint32 number = number_of(object);
	bool done;

	with_table(number, LW_SHARED, [&](auto &table) { done = core::event_add_existing(table, object, amounts, now); });
	if (!done)
		with_table(number, LW_EXCLUSIVE, [&](auto &table) { core::event_add(table, object, amounts, now, now); });
}

void
apply_removal(const Removal *removal, TimestampTz now)
{
	const uint32 number = number_of(removal->object);
	core::EventCounts counts;
	bool found;

	with_table(number, LW_EXCLUSIVE, [&](auto &table) { found = core::event_take(table, removal->object, &counts); });
	if (!found || removal->new_id == 0)
		return;
	counts.object.id = removal->new_id;
	with_table(number_of(counts.object), LW_EXCLUSIVE, [&](auto &table) { core::event_restore(table, counts, now); });
}

void
ended(bool committed)
{
	if (committed && head != nullptr && (notes.count > 0 || removals.count > 0))
	{
		const TimestampTz now = GetCurrentTransactionStopTimestamp();

		for (uint32 i = 0; i < notes.count; i++)
			count(notes.items[i].object, notes.items[i].amounts, now);
		for (uint32 i = 0; i < removals.count; i++)
			apply_removal(&removals.items[i], now);
		if (lost > 0)
			head->lost.fetch_add(lost, std::memory_order_relaxed);
	}
	full = false;
	lost = 0;
	kept_array_clear(&notes);
	kept_array_clear(&removals);
}

void
sub_committed(SubTransactionId self, SubTransactionId parent)
{
	kept_array_reparent(&notes, self, parent);
	kept_array_reparent(&removals, self, parent);
}

void
sub_aborted(SubTransactionId self)
{
	while (kept_array_take(&notes, self) != nullptr)
		full = false;
	kept_array_sub_aborted<removals>(self);
}

/* Merge the notes of each object within a subtransaction. Subtransaction ids stay in ascending order. */
void
merge()
{
	uint32 kept = 0;

	std::sort(notes.items, notes.items + notes.count, [](const EventNote &a, const EventNote &b) {
		return a.sub != b.sub ? a.sub < b.sub : a.object < b.object;
	});
	for (uint32 i = 0; i < notes.count; i++)
	{
		if (kept > 0 && notes.items[kept - 1].sub == notes.items[i].sub &&
			notes.items[kept - 1].object == notes.items[i].object)
			for (uint32 kind = 0; kind < core::event_kinds; kind++)
				notes.items[kept - 1].amounts.of[kind] += notes.items[i].amounts.of[kind];
		else
			notes.items[kept++] = notes.items[i];
	}
	notes.count = kept;
}

/* Returns false if there are too many notes. Keeps a quarter free, or nearly every note would cause a sort. */
bool
make_room()
{
	if (full)
		return false;
	if (notes.count < notes.room)
		return true;
	if (notes.count > 0)
		merge();
	if (notes.room < max_notes)
		kept_array_reserve(&notes, Max(notes.room / 4, (uint32) 1));
	full = notes.count > max_notes / 4 * 3;
	return !full;
}

void
note(const core::EventObject &object, Event event, uint64 amount)
{
	const SubTransactionId sub = GetCurrentSubTransactionId();
	uint32 *hint = &hints[core::event_hash(object) % lengthof(hints)];

	if (head == nullptr || amount == 0)
		return;
	if (*hint >= notes.count || notes.items[*hint].sub != sub || !(notes.items[*hint].object == object))
	{
		if (!make_room())
		{
			lost++;
			return;
		}
		Assert(notes.count < notes.room);
		/* a rollback takes its notes from the end */
		Assert(notes.count == 0 || notes.items[notes.count - 1].sub <= sub);
		*hint = notes.count++;
		notes.items[*hint] = {object, sub, {}};
	}
	notes.items[*hint].amounts.of[(int) event] += amount;
}

void
note_removal(const core::EventObject &object, int64 new_id)
{
	if (head == nullptr)
		return;
	kept_array_reserve(&removals, 1);
	removals.items[removals.count++] = {object, new_id, GetCurrentSubTransactionId()};
}

} // namespace

const TransactionParticipant event_counts_participant = {nullptr, nullptr, ended, nullptr, sub_committed, sub_aborted};

constinit const SharedPart event_counts_shared_part = {"queen event counts", 0,		 lay_out, attach_to<head>,
													   forget_database,		 measure};

void
event_note_log(Oid install_id, int64 queue_id, Event event, uint64 amount)
{
	note({MyDatabaseId, install_id, EventScope::log, queue_id, 0}, event, amount);
}

void
event_note_group(Oid install_id, int64 queue_id, int64 group_id, Event event, uint64 amount)
{
	rejections += event == Event::rejected ? amount : 0;
	event_note_log(install_id, queue_id, event, amount);
	note({MyDatabaseId, install_id, EventScope::group, queue_id, group_id}, event, amount);
}

void
event_note_work(Oid install_id, int64 queue_id, int16 priority, Event event, uint64 amount)
{
	rejections += event == Event::rejected ? amount : 0;
	note({MyDatabaseId, install_id, EventScope::work, queue_id, priority}, event, amount);
}

void
event_count_failures(Oid install_id, int64 queue_id, int16 priority, uint64 amount, TimestampTz now)
{
	core::EventAmounts amounts = {};

	amounts.of[(int) Event::failed] = amount;
	if (head != nullptr && amount > 0)
		count({MyDatabaseId, install_id, EventScope::work, queue_id, priority}, amounts, now);
}

int64
events_rejected_here()
{
	return (int64) rejections;
}

void
event_note_queue_gone(Oid install_id, int64 queue_id)
{
	note_removal({MyDatabaseId, install_id, EventScope::log, queue_id, 0}, 0);
	for (int64 priority = 1; priority <= priority_count; priority++)
		note_removal({MyDatabaseId, install_id, EventScope::work, queue_id, priority}, 0);
}

void
event_note_group_gone(Oid install_id, int64 queue_id, int64 group_id)
{
	note_removal({MyDatabaseId, install_id, EventScope::group, queue_id, group_id}, 0);
}

void
event_note_group_renewed(Oid install_id, int64 queue_id, int64 group_id, int64 new_id)
{
	note_removal({MyDatabaseId, install_id, EventScope::group, queue_id, group_id}, new_id);
}

bool
event_counts_reset(Oid install_id, int64 queue_id, TimestampTz now)
{
	if (head == nullptr)
		return false;
	for (uint32 i = 0; i < table_count; i++)
		with_table(i, LW_EXCLUSIVE,
				   [&](auto &table) { core::event_reset(table, MyDatabaseId, install_id, queue_id, now); });
	return true;
}

void
event_counts_each(Oid install_id, FunctionRef<void(const core::EventCounts &counts)> visit)
{
	for (uint32 i = 0; head != nullptr && i < table_count; i++)
		with_table(i, LW_SHARED, [&](auto &table) {
			core::EventCounts counts;
			uint32 at = 0;

			while (core::event_read(table, MyDatabaseId, install_id, &at, &counts))
				visit(counts);
		});
}

bool
event_counts_find(const core::EventObject &object, core::EventCounts *found)
{
	bool exists = false;

	if (head != nullptr)
		with_table(number_of(object), LW_SHARED, [&](auto &table) { exists = core::event_find(table, object, found); });
	return exists;
}

void
event_counts_mark_sampled(const core::EventCounts &counts)
{
	with_table(number_of(counts.object), LW_EXCLUSIVE, [&](auto &table) { core::event_mark_sampled(table, counts); });
}

EventCountsState
event_counts_state()
{
	EventCountsState state = {};

	if (head == nullptr)
		return state;
	state.since = head->since;
	state.lost = (int64) head->lost.load(std::memory_order_relaxed);
	for (uint32 i = 0; i < table_count; i++)
		with_table(i, LW_SHARED, [&](auto &table) {
			const core::EventTableState one = core::event_table_state(table);

			state.slots += one.slots;
			state.used += one.used;
			state.evicted += (int64) one.evicted;
			state.last_evicted = Max(state.last_evicted, one.last_evicted);
		});
	return state;
}

} // namespace queen
