/*
 * receipts.h: receipts of deliveries, and the messages that they hold.
 */
#ifndef QUEEN_WORKQUEUE_ROWS_RECEIPTS_H
#define QUEEN_WORKQUEUE_ROWS_RECEIPTS_H

#include "queue/queues.h"
#include "server/settings.h"
#include "workqueue/rows/message_rows.h"

namespace queen
{

/*
 * Generate a receipt, a version 4 UUID with the low 18 bits of this process's pid, which leaves 96 random bits beside
 * the number of the node. Raises if the random generator fails.
 */
void receipt_mint(pg_uuid_t *receipt);

/* May this process have generated the receipt? It has not if it started after the delivery. Never raises. */
bool receipt_is_of(const pg_uuid_t *receipt, int pid);

/* Remember where a row that was just delivered is, which spares this session's verdict the index. Never raises. */
void receipt_note_place(TupleTableSlot *delivered);

/* Looks up messages by receipt, one after another. */
struct ReceiptReader
{
	MessageTable messages;
	Snapshot snapshot;
	IndexScan scan;
	const pg_uuid_t *tenant;
	bool for_worker; /* it waits for no row, and finds void leases too */
	bool met_lock;	 /* that is why the last receipt_lock has failed */
	bool has_queue;
	QueueRow queue; /* the message's queue, cached for the next lookup */
	MessageRow row; /* valid until the next lookup */
};

/* Has the row a receipt that counts? One whose lease has ended does, until the next delivery. Never raises. */
inline bool
message_has_receipt(const MessageRow *row)
{
	return !row->nulls[message_col_receipt] && row->tag.phase != DeliveryPhase::given_back;
}

/* QN001. */
[[noreturn]] void raise_receipt_lost(const pg_uuid_t *message_id);

/* All of these raise. They read the latest row version at any isolation level. */
void receipt_reader_open(ReceiptReader *reader, bool for_worker = false, const pg_uuid_t *tenant = setting_tenant());
void receipt_reader_close(ReceiptReader *reader);

/* Take a new snapshot. */
void receipt_reader_refresh(ReceiptReader *reader);

/* Is the receipt valid in the reader's snapshot, and for this tenant? If so, sets reader->row and reader->queue. */
bool receipt_find(ReceiptReader *reader, const pg_uuid_t *message_id, const pg_uuid_t *receipt);

/* The same with a new snapshot, and lock the row. Waits for it only if the lease has not ended. */
bool receipt_lock(ReceiptReader *reader, const pg_uuid_t *message_id, const pg_uuid_t *receipt);

} // namespace queen

#endif
