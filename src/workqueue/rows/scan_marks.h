/*
 * scan_marks.h: where scans for messages start. A transaction's end lowers these marks and wakes waiters.
 *
 * Marks follow core/low_mark.h, and live in shared memory of fixed size. Without preloading, or after a mark is
 * evicted, scans start at the bottom. Only the scan_mark_note functions raise, and only for memory.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_SCAN_MARKS_H
#define QUEEN_WORKQUEUE_ROWS_SCAN_MARKS_H

#include "core/low_mark.h"
#include "server/pg.h"
#include "server/transactions/xact.h"

namespace queen
{

extern const TransactionParticipant scan_marks_participant;

/* Called once by _PG_init. */
void scan_marks_init();

/* An index whose scans have marks, and its keys. */
enum class MarkedIndex : uint8
{
	ready,	   /* enqueue_order of a queue's messages of one priority */
	in_flight, /* visible_at, the same */
	keyed,	   /* enqueue_order of the messages of one key, whose mark is in the ledger; with key_hash 0, of all keys */
	side_line, /* enqueue_order from side_line_orders on; these messages are keyed, too */
	expiry,	   /* expires_at of all messages: log_id and priority are 0 */
	none,	   /* by message_id, which needs no mark */
};

struct MarkKey
{
	Oid install_id; /* own_install_id */
	int64 log_id;
	int16 priority;
	MarkedIndex index;
	int64 key_hash;
};

struct MarkedScan
{
	MarkKey key;
	bool marked; /* there is a mark */
	core::MarkTicket ticket;
	int64 from; /* the mark, or this transaction's least uncommitted key if that is lower */
	TimestampTz began;
	TimestampTz reached; /* when it found its first row; 0: not yet */
};

/* Where a scan would begin now, without a ticket. Never raises. */
int64 marked_scan_peek(const MarkKey *key);

/* Take a ticket. Call right before taking the scan's snapshot. */
void marked_scan_begin(MarkedScan *scan, const MarkKey *key);

/* The scan has found a row. The time to the first one is the cost of a scan from the bottom. */
inline void
marked_scan_reached(MarkedScan *scan)
{
	if (scan->reached == 0)
		scan->reached = GetCurrentTimestamp();
}

/* Can the scan skip whatever lies below the mark? Not if it looks for unreported rows, or for its transaction's own. */
bool marked_scan_follows_mark(const MarkedScan *scan);

/*
 * The scan has come to a key. If other scans have moved the mark beyond it, returns where to go on. Otherwise returns the
 * key, and raises the mark to `to`; the scan must report any row below that which it leaves.
 */
int64 marked_scan_advance(const MarkedScan *scan, int64 key, int64 to);

/* Raise the mark: the scan has left no message below the key left. */
void marked_scan_end(const MarkedScan *scan, int64 left);

/* The mark itself, for readers. Messages that running transactions are taking may lie below it. */
int64 scan_mark(const MarkKey *key);

/* Lower the mark to a key whose row is visible. */
void scan_mark_lower(const MarkKey *key, int64 at);

/* Has this transaction put messages under the mark whose keys own_key_after does not know? */
bool scan_mark_has_lost_keys(const MarkKey *key);

/*
 * A message that must be delivered alone, and was skipped by a call that had already taken others. Each queue remembers
 * its oldest one, so each gets its turn. This is best effort. Without preloading, each session remembers its own.
 */
struct PassedBy
{
	MarkKey key;
	int64 at;		   /* its key in that index */
	TimestampTz since; /* when its wait began; DT_NOEND: there is none */
	int64 order;
};

inline constexpr PassedBy passed_none = {{}, 0, DT_NOEND};

/* Have so many calls skipped messages that this one must start with the oldest? If so, return and forget it. */
bool passed_by_due(Oid install_id, int64 log_id, PassedBy *due);

/* Record that a call has skipped a message. */
void passed_by_note(const PassedBy *passed);

/* This transaction has put a message at a key. Its commit wakes count waiters of the queue. */
void scan_mark_note_inserted(const MarkKey *key, int64 at, int64 queue_id, uint32 count);

/* This transaction is removing messages from a key on, where a rollback will restore them. */
void scan_mark_note_taken(const MarkKey *key, int64 at, int64 queue_id, uint32 count = 1);

/* Forget all marks when this transaction ends, because SQL has written the table. */
void scan_mark_note_all(Oid install_id);

} // namespace queen

#endif
