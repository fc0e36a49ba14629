/*
 * key_marks.cpp: a transaction's notes on single keys. See key_marks.h.
 *
 * Raises for memory only. Locks: a ledger's, briefly. Runs in every process that runs transactions.
 */
#include "workqueue/rows/key_marks.h"

#include "limits/shared_ledger.h"
#include "queue/priorities.h"
#include "server/memory/kept_array.h"

namespace queen
{

namespace
{

struct KeyId
{
	int64 log_id;
	int64 key;
	Oid install_id;
	int16 priority;

	auto
	operator<=>(const KeyId &other) const
	{
		return std::tie(install_id, log_id, priority, key) <=>
			   std::tie(other.install_id, other.log_id, other.priority, other.key);
	}
	bool operator==(const KeyId &) const = default;
};

struct KeyNote
{
	KeyId id;
	int64 queue_id;
	int64 inserted; /* the least order that the subtransaction has added */
	int64 taken;	/* the least that it has removed */
	SubTransactionId sub;
};

/* 14 MB. A transaction with more has done so much work that looking up all keys of its queue costs little beside it. */
constexpr uint32 max_notes = 262144;
constinit KeptArray<KeyNote, 16> notes = {};

/* The marks of the keys that this transaction has inserted. Built when it first dequeues, from the notes so far. */
using OwnKeys = core::OrderedMap<KeyId, int64>;
constinit OwnKeys own_keys = {};
constinit KeptArray<OwnKeys::Node, 16> own_nodes = {};
constinit uint32 indexed_notes = 0;

KeyId
id_of(const MarkKey *of, int64 key)
{
	return {of->log_id, key, of->install_id, of->priority};
}

/* Report one of the orders of the notes from first on. Those of a queue that follow each other share a lock. */
void
report(uint32 first, int64 KeyNote::*order)
{
	constexpr uint32 max_per_lock = 128;

	while (first < notes.count)
	{
		const KeyNote &head = notes.items[first];
		const ledger::ScopeId id = scope_id(head.id.install_id, head.queue_id);
		uint32 end = first + 1;

		/* the cleaner notes no queue, and its messages are never delivered */
		if (head.*order == core::mark_nothing || head.queue_id == 0)
		{
			first++;
			continue;
		}
		while (end < Min(notes.count, first + max_per_lock) && notes.items[end].queue_id == head.queue_id &&
			   notes.items[end].id.log_id == head.id.log_id && notes.items[end].id.install_id == head.id.install_id)
			end++;
		with_ledger(ledger_of(id), [&](ledger::Ledger &data) {
			ledger::Scope *scope = ledger::scope_add(data, id, ledger_now());

			if (scope == nullptr || scope->log_id > head.id.log_id)
				return;
			ledger::use_log(data, *scope, head.id.log_id);
			for (const KeyNote &note : std::span(notes.items + first, end - first))
				if (note.*order != core::mark_nothing)
					ledger::tell(data, *scope, note.id.priority - priority_low, note.id.key, note.*order);
		});
		first = end;
	}
}

/* Returns false if there is no room. */
bool
lower_own(const KeyId &id, int64 order)
{
	if (OwnKeys::Node *node = own_keys.find(id))
		node->value = Min(node->value, order);
	else if (own_keys.room() > 0)
		own_keys.insert(id, order);
	else
		return false;
	return true;
}

void
forget_own()
{
	own_keys.init(own_nodes.items, own_nodes.room);
	indexed_notes = 0;
}

void
index_notes()
{
	for (; indexed_notes < notes.count; indexed_notes++)
	{
		const KeyNote *note = &notes.items[indexed_notes];

		while (note->inserted != core::mark_nothing && !lower_own(note->id, note->inserted))
		{
			kept_array_reserve(&own_nodes, own_nodes.room + 1);
			own_keys.grow(own_nodes.items, own_nodes.room);
		}
	}
}

void
key_notes_ended(bool committed)
{
	report(0, committed ? &KeyNote::inserted : &KeyNote::taken);
	kept_array_clear(&notes);
	kept_array_clear(&own_nodes);
	forget_own();
}

void
key_notes_sub_aborted(SubTransactionId self)
{
	uint32 first = notes.count;

	while (first > 0 && notes.items[first - 1].sub == self)
		first--;
	report(first, &KeyNote::taken);
	while (const KeyNote *note = kept_array_take(&notes, self))
	{
		/* the message may be our own; without room, the marks are built again */
		if (note->taken != core::mark_nothing && own_nodes.room > 0 && !lower_own(note->id, note->taken))
			forget_own();
	}
	indexed_notes = Min(indexed_notes, notes.count);
}

} // namespace

const TransactionParticipant key_marks_participant = {
	.ended = key_notes_ended, .sub_committed = kept_array_sub_committed<notes>, .sub_aborted = key_notes_sub_aborted};

bool
key_marks_note(const MarkKey *key, int64 queue_id, int64 inserted, int64 taken)
{
	const KeyNote note = {id_of(key, key->key_hash), queue_id, inserted, taken, GetCurrentSubTransactionId()};

	Assert(key->index == MarkedIndex::keyed && key->key_hash != 0);
	if (notes.count > indexed_notes)
	{
		KeyNote &last = notes.items[notes.count - 1];

		if (last.id == note.id && last.sub == note.sub && last.queue_id == queue_id)
		{
			last.inserted = Min(last.inserted, inserted);
			last.taken = Min(last.taken, taken);
			return true;
		}
	}
	if (notes.count == max_notes)
		return false;
	kept_array_reserve(&notes, 1);
	notes.items[notes.count++] = note;
	return true;
}

void
key_marks_forget(const MarkKey *key, int64 queue_id)
{
	find_scope(scope_id(key->install_id, queue_id), [&](ledger::Ledger &data, ledger::Scope &scope) {
		ledger::forget_keys(data, scope, key->priority - priority_low);
	});
}

OwnKey
own_key_after(const MarkKey *of, int64 after)
{
	const OwnKeys::Node *node;

	index_notes();
	node = own_keys.from(id_of(of, after + 1));
	return node != nullptr && node->key == id_of(of, node->key.key) ? OwnKey{node->key.key, node->value} : OwnKey{};
}

void
own_key_raise(const MarkKey *of, int64 key, int64 left)
{
	OwnKeys::Node *node = own_keys.find(id_of(of, key));

	if (node != nullptr && left == core::mark_nothing)
		own_keys.erase(node);
	else if (node != nullptr)
		node->value = Max(node->value, left);
}

} // namespace queen
