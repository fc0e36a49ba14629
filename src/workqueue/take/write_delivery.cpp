/*
 * write_delivery.cpp: a delivery as one update, as two, or as a move. See take_row.h.
 *
 * Raises. Locks: the row, without waiting, to the end of the transaction. Runs in backends.
 */
#include "workqueue/take/take_row.h"

#include "message/storage.h"
#include "workqueue/rows/receipts.h"
#include "workqueue/take/bulk.h"

namespace queen
{

namespace
{

/* For a smaller row, the WAL that is saved is not worth the processor time. */
constexpr Size min_spared_row = 512;

/* What a first delivery adds to a row, with its line pointer. */
constexpr Size delivery_growth = 64;

/* Would so many updates stay in the row's page, and leave its content out of the WAL? The free space is only a hint. */
bool
updates_spare_content(TupleTableSlot *slot, const MessageRow *before, Size updates)
{
	/* the padding before key_hash changes, and only text is stored behind it */
	if (before->key_hash != 0 && before->nulls[message_col_message_text])
		return false;
	/* a redelivery may change last_error, and logical decoding needs whole rows */
	if (before->in_flight || XLogLogicalInfoActive() || !TTS_IS_BUFFERTUPLE(slot))
		return false;

	const auto *stored = (const BufferHeapTupleTableSlot *) slot;

	if (!BufferIsValid(stored->buffer))
		return false;

	const Size size = stored->base.tuple->t_len + delivery_growth;

	/* the server would compress a larger row, which changes all its bytes */
	return size >= min_spared_row && size <= max_medium_content &&
		   PageGetExactFreeSpace(BufferGetPage(stored->buffer)) >= updates * size;
}

bool
update_with_tag_last(Take *take, const MessageRow *before, MessageRow *row)
{
	MessageRow untagged = *row;

	untagged.tag = {};
	if (!message_update_unless_locked(&take->messages, before, &untagged, take->queue->queue_id))
		return false;
	row->tid = untagged.tid = take->messages.writer.slot->tts_tid;
	CommandCounterIncrement();
	message_update(&take->messages, &untagged, row, take->queue->queue_id, false);
	return true;
}

} // namespace

bool
write_delivery(Take *take, TupleTableSlot *slot, const MessageRow *before, MessageRow *row)
{
	const bool is_tagged = row->tag.worker != 0;
	const bool spares = updates_spare_content(slot, before, is_tagged ? 2 : 1);

	if (!spares && bulk_may_move(take, slot, before, row))
		return message_move_unless_locked(&take->messages, before, row, take->queue->queue_id);

	/* a user's trigger would see both updates */
	const bool written = spares && is_tagged && !table_is_altered(take->messages.table)
							 ? update_with_tag_last(take, before, row)
							 : message_update_unless_locked(&take->messages, before, row, take->queue->queue_id);

	if (written)
		receipt_note_place(take->messages.writer.slot);
	return written;
}

} // namespace queen
