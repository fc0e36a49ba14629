/*
 * receipts.cpp: receipts of deliveries. See receipts.h.
 *
 * Raises. Locks: receipt_lock waits for the message's row, and holds it to the transaction's end. Runs in backends.
 */
#include "workqueue/rows/receipts.h"

#include "server/calls/errors.h"
#include "server/calls/uuids.h"

namespace queen
{

namespace
{

/* Only a hint: the row may have been changed or moved since, or its place reused. */
struct DeliveredRow
{
	uint16 tag;
	ItemPointerData tid;
};

/* Slot and tag are random bytes of the receipt. */
constinit DeliveredRow delivered_rows[4096] = {};

DeliveredRow *
delivered_row_of(const pg_uuid_t *receipt)
{
	return &delivered_rows[(size_t) (receipt->data[0] << 8 | receipt->data[1]) % lengthof(delivered_rows)];
}

uint16
tag_of(const pg_uuid_t *receipt)
{
	return (uint16) (receipt->data[2] << 8 | receipt->data[3]);
}

} // namespace

static void
put_pid(pg_uuid_t *receipt, int pid)
{
	receipt->data[8] = (unsigned char) ((receipt->data[8] & 0xfc) | (pid >> 16 & 0x03));
	receipt->data[9] = (unsigned char) (pid >> 8);
	receipt->data[10] = (unsigned char) pid;
}

bool
receipt_is_of(const pg_uuid_t *receipt, int pid)
{
	pg_uuid_t with_pid = *receipt;

	put_pid(&with_pid, pid);
	return memcmp(&with_pid, receipt, UUID_LEN) == 0;
}

void
receipt_mint(pg_uuid_t *receipt)
{
	random_bytes(receipt, sizeof(*receipt));
	put_pid(receipt, MyProcPid);
	if (setting_node >= 0)
		receipt->data[UUID_LEN - 1] = (unsigned char) setting_node;
	receipt->data[6] = (unsigned char) ((receipt->data[6] & 0x0f) | 0x40);
	receipt->data[8] = (unsigned char) ((receipt->data[8] & 0x3f) | 0x80);
}

void
receipt_note_place(TupleTableSlot *delivered)
{
	const pg_uuid_t *receipt = DatumGetUUIDP(slot_datum(delivered, message_col_receipt));

	*delivered_row_of(receipt) = {tag_of(receipt), delivered->tts_tid};
}

/* Fetch the message from where this session has delivered it, if it is still there. */
static bool
fetch_by_place(ReceiptReader *reader, const pg_uuid_t *message_id, const pg_uuid_t *receipt)
{
	const DeliveredRow known = *delivered_row_of(receipt);
	TupleTableSlot *slot = reader->scan.slot;

	return known.tag == tag_of(receipt) && fetch_row_at(reader->messages.table, known.tid, reader->snapshot, slot) &&
		   memcmp(DatumGetUUIDP(slot_datum(slot, message_col_id)), message_id, UUID_LEN) == 0;
}

/* Find the message's queue. Returns false if it is gone or belongs to another tenant. */
static bool
find_queue(ReceiptReader *reader)
{
	if (!reader->has_queue || reader->queue.log_id != reader->row.log_id)
		reader->has_queue = queue_find_by_log(reader->row.log_id, &reader->queue);
	return reader->has_queue && memcmp(&reader->queue.tenant, reader->tenant, UUID_LEN) == 0;
}

void
raise_receipt_lost(const pg_uuid_t *message_id)
{
	ereport(
		ERROR,
		(errcode(errcode_lease_lost), errmsg("the receipt of job %s is not valid", uuid_text(message_id)),
		 errdetail(
			 "The job has been delivered again or has ended, the receipt has been used, or a failover has ended its lease."),
		 errhint("Roll back the work on the job. For longer work, use a longer visibility_timeout, or call "
				 "queen.change_visibility() in time.")));
}

void
receipt_reader_open(ReceiptReader *reader, bool for_worker, const pg_uuid_t *tenant)
{
	reader->for_worker = for_worker;
	reader->tenant = tenant;
	message_table_open(&reader->messages, RowExclusiveLock);
	reader->snapshot = register_latest_snapshot();
	reader->has_queue = false;
	message_scan_open(&reader->scan, &reader->messages, MarkedIndex::none, reader->snapshot);
}

void
receipt_reader_close(ReceiptReader *reader)
{
	index_scan_close(&reader->scan);
	UnregisterSnapshot(reader->snapshot);
	message_table_close(&reader->messages);
}

void
receipt_reader_refresh(ReceiptReader *reader)
{
	Snapshot old = reader->snapshot;

	/* also see this command's own changes, such as those made by SQL */
	CommandCounterIncrement();
	reader->snapshot = register_latest_snapshot();
	index_scan_set_snapshot(&reader->scan, reader->snapshot);
	UnregisterSnapshot(old);
}

bool
receipt_find(ReceiptReader *reader, const pg_uuid_t *message_id, const pg_uuid_t *receipt)
{
	reader->met_lock = false;
	if (!fetch_by_place(reader, message_id, receipt) && !index_scan_first(&reader->scan, {message_id}))
		return false;
	message_row_read(reader->scan.slot, &reader->row);
	return message_has_receipt(&reader->row) &&
		   memcmp(DatumGetUUIDP(reader->row.values[message_col_receipt]), receipt, UUID_LEN) == 0 &&
		   (reader->for_worker || !delivery_is_void(reader->row.tag)) && find_queue(reader);
}

bool
receipt_lock(ReceiptReader *reader, const pg_uuid_t *message_id, const pg_uuid_t *receipt)
{
	for (int tries = 0;; tries++)
	{
		CHECK_FOR_INTERRUPTS();
		receipt_reader_refresh(reader);
		if (!receipt_find(reader, message_id, receipt))
			return false;

		/* after the lease, the holder is probably the next consumer, which may in turn wait for our writes */
		const bool may_wait = !reader->for_worker && message_is_leased(&reader->row, GetCurrentTimestamp());

		if (message_lock(&reader->messages, &reader->row, reader->snapshot, reader->queue.queue_id, may_wait))
			return true;
		/* at the first try, it may just have been changed */
		reader->met_lock = !may_wait && tries > 0;
		if (reader->met_lock)
			return false;
	}
}

} // namespace queen
