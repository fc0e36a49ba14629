/*
 * xact_notes.h: what this transaction has checked out of the hot-list, and the updates to apply when it ends. README.md
 * has a table of them.
 *
 * Nothing is noted unless queen is preloaded. Adding a note may raise for memory, before anything has changed.
 */
#ifndef QUEEN_HOTLIST_XACT_NOTES_H
#define QUEEN_HOTLIST_XACT_NOTES_H

#include "hotlist/pool.h"
#include "server/pg.h"
#include "server/transactions/xact.h"
#include "wakeup/gates.h"

namespace queen
{

extern const TransactionParticipant xact_notes_participant;

/* A ring that a pop serves from. */
struct ServedRing
{
	core::hotlist::RingKey key;
	core::hotlist::RingRef ring;
};

/* Valid until the next xact_notes_begin_call, or the end of the transaction or savepoint. */
using NoteNumber = uint32;

/*
 * Check out up to most candidates, either retries or others, for want messages, and store their notes in numbers. Returns how many. They must be
 * settled before the SQL call ends; an error gives them back.
 */
uint32 xact_notes_take(const ServedRing *served, uint32 most, uint64 want, NoteNumber *numbers, bool retries = false);

/* Begin a call that will take candidates. May renumber the notes. Returns the number of the next note. */
NoteNumber xact_notes_begin_call();

/* The partition of a note. */
int64 xact_notes_partition(NoteNumber number);

/* Give a held candidate back now. */
void xact_notes_settle(NoteNumber number, const core::hotlist::Outcome &outcome);

/* Give it back when the transaction ends: with this outcome at its commit, as rolled back otherwise. */
void xact_notes_settle_at_end(NoteNumber number, const core::hotlist::Outcome &outcome);

/*
 * Find, from *number on, the next candidate of the ring that this transaction holds until its end. Returns false if
 * there is none. Call xact_notes_settle_at_end again to change its outcome.
 */
bool xact_notes_next_own(const ServedRing *served, NoteNumber *number);

/* The lease with this number was fully acknowledged. An abort acts as xact_notes_touched. */
void xact_notes_acknowledged(Oid install_id, int64 queue_id, int64 group_id, int64 partition_id, uint64 number);

/* A partition is pending again for the group. An abort acts as xact_notes_touched. */
void xact_notes_pending(Oid install_id, int64 queue_id, int64 group_id, int64 partition_id);

/* This transaction has locked a cursor's row. When it ends, pops that skipped the row try again. */
void xact_notes_touched(Oid install_id, int64 queue_id, int64 group_id, int64 partition_id);

/* At the commit: these rings owe a walk, or are forgotten. */
void xact_notes_owe_queue(Oid install_id, int64 queue_id);
void xact_notes_owe_all(Oid install_id);
void xact_notes_forget_group(Oid install_id, int64 queue_id, int64 group_id);
void xact_notes_forget_queue(Oid install_id, int64 queue_id);

/* At commit or abort, wake all waiters for a key (gates.h). With too many notes, all buckets are woken. */
void xact_notes_tell_all(uint64 work);
void xact_notes_tell_event(uint64 event);

/* This transaction changes queues or groups, so its claims cannot prove that a partition is idle. */
void xact_notes_set_changed();
bool xact_notes_has_changed();

} // namespace queen

#endif
