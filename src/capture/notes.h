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
	end, /* of a capture, by drop_capture */
};

struct CaptureNote
{
	NoteKind kind;
	int64 queue_id;
	int64 key; /* 0 until it is stored */
	TimestampTz at;
	const char *content;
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

/* Returns false if this transaction has noted it before. Does nothing if the queue is missing. */
bool gap_note(const Capture &capture, const char *cause);

/* For one group, or with null for all. */
bool gap_note(const QueueRow *queue, const char *cause, const char *group = nullptr);

/* A capture that is dropped leaves a gap only if another takes its place. */
void gap_note_end(const Capture &capture);

/* Call when a capture has been created, or its table has got another name. */
void gap_note_succession(const Capture &capture, bool is_new);

/* The group has rebuilt its copy since the gaps with these keys. */
void gaps_close(int64 queue_id, const char *group, const LocalArray<int64> &keys);

} // namespace queen

#endif
