/*
 * notes.h: what the copies of a queue's tables lack: changes that were not sent, and rows that are to be sent again.
 *
 * A note is a row of queen.dismissals under a random key, so no statement waits to add one. All functions raise.
 */
#ifndef QUEEN_CAPTURE_NOTES_H
#define QUEEN_CAPTURE_NOTES_H

#include "capture/capture.h"

namespace queen
{

enum class NoteKind
{
	gap,
	resend,
};

struct CaptureNote
{
	NoteKind kind;
	int64 queue_id;
	int64 key; /* 0 until it is stored */
	TimestampTz at;
	const char *json;
	bool is_own; /* this transaction wrote it */
};

/* Those of one queue, or of all for 0. Works on a standby. */
LocalArray<CaptureNote> notes_read(NoteKind kind, int64 queue_id);

/* Insert it, or replace it unless it is gone. Waits for another writer of it. */
void note_store(const CaptureNote &note);

/* Does nothing if another transaction is writing it. */
void note_delete(const CaptureNote &note);

/* ---- gaps ---- */

/* Changes that no event will bring. */
struct Gap
{
	CaptureNote note;
	const char *cause; /* a clause that names the table */
	Names rebuilt;	   /* the groups that no longer miss them */
};

LocalArray<Gap> gaps_read(int64 queue_id);

void gap_note(const QueueRow *queue, const char *cause);

/* Does nothing if the queue is missing. */
void gap_note(const Capture &capture, const char *cause);

/* The group has rebuilt its copy since the gaps with these keys. */
void gaps_close(int64 queue_id, const char *group, const LocalArray<int64> &keys);

} // namespace queen

#endif
