/*
 * rollup.cpp: changes to counts, noted by a transaction and written at its commit. See rollup.h.
 *
 * Noting raises for memory only, and the end of a transaction never. The flush raises; it locks rows of counts in key
 * order, until the transaction ends. Runs in backends and workers.
 */
#include "workqueue/counts/rollup.h"

#include "server/memory/containers.h"
#include "server/memory/kept_array.h"
#include "server/tables/relations.h"
#include "workqueue/counts/shard_rows.h"

namespace queen
{

namespace
{

struct RollupNote
{
	ShardCounts change;
	Oid install_id;
	SubTransactionId sub;
};

constexpr uint32 kept_notes = 64;
constinit KeptArray<RollupNote, kept_notes> notes = {};

/* This transaction has flushed, so only rollup_settle can write further notes. */
constinit bool flushed = false;

/* How many recent notes are searched for one of the same shard: enough for a queue or two. */
constexpr uint32 search_depth = 3 * max_shards;

auto
note_key(const RollupNote &note)
{
	return std::pair(note.install_id, shard_key(note.change));
}

/* Sort notes, sum those of each shard, and drop sums of zero. Returns how many are left. Never raises. */
uint32
merge(RollupNote *first, uint32 count)
{
	uint32 kept = 0;

	std::sort(first, first + count, [](const RollupNote &a, const RollupNote &b) { return note_key(a) < note_key(b); });
	for (uint32 i = 0; i < count;)
	{
		RollupNote sum = first[i];

		while (++i < count && note_key(sum) == note_key(first[i]))
		{
			sum.change.ready += first[i].change.ready;
			sum.change.in_flight += first[i].change.in_flight;
		}
		if (sum.change.ready != 0 || sum.change.in_flight != 0)
			first[kept++] = sum;
	}
	return kept;
}

/* Make room for one more note. Before growing, merge the notes of this subtransaction, which are the last ones. */
void
make_room(SubTransactionId sub)
{
	uint32 first = notes.count;

	if (notes.count < notes.room)
		return;
	while (first > 0 && notes.items[first - 1].sub == sub)
		first--;
	if (first < notes.count)
		notes.count = first + merge(&notes.items[first], notes.count - first);
	/* keep a quarter free, or nearly every note would cause a sort */
	kept_array_reserve(&notes, Max(notes.room / 4, (uint32) 1));
}

/* What the notes after this one add to the counts of the same queue and priority. */
ShardCounts
in_later_shards(const RollupNote *note, uint32 count)
{
	ShardCounts later = {};

	for (uint32 i = 1; i < count && note[i].install_id == note->install_id &&
					   note[i].change.log_id == note->change.log_id && note[i].change.priority == note->change.priority;
		 i++)
	{
		later.ready += note[i].change.ready;
		later.in_flight += note[i].change.in_flight;
	}
	return later;
}

void
write_notes()
{
	const RollupNote *note = notes.items;
	uint32 count = merge(notes.items, notes.count);

	Assert(flushed);
	notes.count = count;
	while (count > 0)
	{
		const Oid install_id = note->install_id;
		const bool dropped = install_was_dropped(install_id);
		ShardWriter writer;

		if (!dropped)
			shard_writer_open(&writer, install_id);
		for (; count > 0 && note->install_id == install_id; note++, count--)
			if (!dropped)
				shard_writer_apply(&writer, &note->change, in_later_shards(note, count));
		if (!dropped)
			shard_writer_close(&writer);
	}
	notes.count = 0;
}

void
flush()
{
	flushed = true;
	rollup_settle();
}

void
ended(bool committed)
{
	flushed = false;
	kept_array_clear(&notes);
}

} // namespace

/* There is no prepare callback, because a transaction with notes cannot be prepared. */
const TransactionParticipant rollup_participant = {
	flush, nullptr, ended, nullptr, kept_array_sub_committed<notes>, kept_array_sub_aborted<notes>};

ShardCounts
counts_of_message(TupleTableSlot *slot)
{
	const int16 shard = DatumGetInt16(slot_datum(slot, counted_col_shard));
	const bool ready = slot_attisnull(slot, counted_col_visible_at + 1);

	return {slot_int8(slot, counted_col_log_id), DatumGetInt16(slot_datum(slot, counted_col_priority)), shard, ready,
			!ready};
}

void
rollup_note(Oid install_id, const ShardCounts &change)
{
	const SubTransactionId sub = GetCurrentSubTransactionId();

	Assert(IsTransactionState());
	if (change.ready == 0 && change.in_flight == 0)
		return;
	for (uint32 i = notes.count; i > 0 && notes.count - i < search_depth; i--)
	{
		RollupNote *note = &notes.items[i - 1];

		if (note->sub != sub)
			break;
		if (note->install_id == install_id && shard_key(note->change) == shard_key(change))
		{
			note->change.ready += change.ready;
			note->change.in_flight += change.in_flight;
			return;
		}
	}
	make_room(sub);
	Assert(notes.count < notes.room);
	notes.items[notes.count++] = {change, install_id, sub};
	transaction_touched();
}

void
rollup_settle()
{
	if (flushed && notes.count > 0)
		write_notes();
}

void
rollup_probe()
{
	for (const RollupNote &note : std::span(notes.items, notes.count))
		if (note.sub == GetCurrentSubTransactionId())
			shard_row_probe(note.change);
}

void
rollup_each(Oid install_id, Snapshot snapshot, FunctionRef<void(const ShardCounts *counts)> fn)
{
	LocalArray<ShardCounts> pending = {};

	/* a copy, because fn may change the notes */
	for (const RollupNote &note : std::span(notes.items, notes.count))
		if (note.install_id == install_id)
			pending.append(note.change);
	for (const ShardCounts &change : pending)
		fn(&change);
	shard_rows_each(snapshot, fn);
}

} // namespace queen
