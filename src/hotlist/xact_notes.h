/*
 * xact_notes.h: what this transaction has checked out of the hot-list, and the updates to apply when it ends. README.md
 * has a table of them.
 *
 * Nothing is noted unless queen is preloaded. Adding a note may raise for memory, before anything has changed.
 */
#ifndef QUEEN_HOTLIST_XACT_NOTES_H
#define QUEEN_HOTLIST_XACT_NOTES_H

#include "hotlist/gates.h"
#include "hotlist/pool.h"
#include "server/pg.h"
#include "server/xact.h"

namespace queen
{

extern const TransactionParticipant journal_participant;

/* A ring that a pop serves from. */
struct ServedRing
{
	core::hotlist::RingKey key;
	core::hotlist::RingRef ring;
};

/* Valid until the next journal_begin_call, or the end of the transaction or savepoint. */
using NoteNumber = uint32;

/*
 * Check out up to most candidates, for want messages, and store their notes in numbers. Returns how many. They must be
 * settled before the SQL call ends; an error gives them back.
 */
uint32 journal_take(const ServedRing *served, uint32 most, uint64 want, NoteNumber *numbers);

/* Begin a call that will take candidates. May renumber the notes. Returns the number of the next note. */
NoteNumber journal_begin_call();

/* The partition of a note. */
int64 journal_partition(NoteNumber number);

/* Give a held candidate back now. */
void journal_settle(NoteNumber number, const core::hotlist::Outcome &outcome);

/* Give it back when the transaction ends: with this outcome at its commit, as rolled back otherwise. */
void journal_settle_at_end(NoteNumber number, const core::hotlist::Outcome &outcome);

/*
 * Find, from *number on, the next candidate of the ring that this transaction holds until its end. Returns false if
 * there is none. Call journal_settle_at_end again to change its outcome.
 */
bool journal_next_own(const ServedRing *served, NoteNumber *number);

/* The lease with this number was fully acknowledged. An abort acts as journal_touched. */
void journal_acknowledged(Oid tables, int64 queue_id, int64 group_id, int64 partition_id, uint64 number);

/* A partition is pending again for the group. An abort acts as journal_touched. */
void journal_pending(Oid tables, int64 queue_id, int64 group_id, int64 partition_id);

/* This transaction has locked a cursor's row. When it ends, pops that skipped the row try again. */
void journal_touched(Oid tables, int64 queue_id, int64 group_id, int64 partition_id);

/* At the commit: these rings owe a walk, or are forgotten. */
void journal_owe_queue(Oid tables, int64 queue_id);
void journal_owe_all(Oid tables);
void journal_forget_group(Oid tables, int64 queue_id, int64 group_id);
void journal_forget_queue(Oid tables, int64 queue_id);

/* At commit or abort, wake all waiters for a key (gates.h). A full journal wakes the waiters of all buckets. */
void journal_tell_all(uint64 work);
void journal_tell_event(uint64 event);

/* This transaction changes queues or groups, so its claims cannot prove that a partition is idle. */
void journal_changes();
bool journal_has_changed();

} // namespace queen

#endif
