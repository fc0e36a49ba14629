/*
 * key_marks.h: what a transaction has done to the messages of single keys. Its end reports that to the ledger, and until
 * then the keys that it has enqueued are known here only. For scan_marks and key_rotation.
 *
 * Only key_marks_note and own_key_after raise, and only for memory.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_KEY_MARKS_H
#define QUEEN_WORKQUEUE_ROWS_KEY_MARKS_H

#include "workqueue/rows/scan_marks.h"

namespace queen
{

/* One of the orders is mark_nothing. Returns false if there are too many notes; key_marks_forget must then follow. */
bool key_marks_note(const MarkKey *key, int64 queue_id, int64 inserted, int64 taken);

/* All keys of the queue and priority must be looked up again. */
void key_marks_forget(const MarkKey *key, int64 queue_id);

extern const TransactionParticipant key_marks_participant;

struct OwnKey
{
	int64 key; /* 0: there is none */
	int64 from;
};

/* The next key of a queue and priority that may have messages which this transaction has put there. */
OwnKey own_key_after(const MarkKey *of, int64 after);

/* A scan has left no message of the key below this order. */
void own_key_raise(const MarkKey *of, int64 key, int64 left);

} // namespace queen

#endif
