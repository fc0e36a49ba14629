/*
 * failed_deliveries.cpp: deliveries whose transaction rolled back. See failed_deliveries.h.
 *
 * Raises for memory only, and never in a transaction callback. Locks: the spinlock of one cache set, briefly.
 */
#include "message/failed_deliveries.h"

#include "server/calls/result_rows.h"
#include "server/memory/kept_array.h"
#include "server/transactions/test_mode.h"

namespace queen
{

namespace
{

/* Of a cursor: partition and group. Of a work queue's message: its order and its negated log id. */
using Key = CacheKey;

/* 8,192 entries in some 550 kB */
using Failures = SharedCache<FailedHead, 1024, 8>;

/*
 * The server frees a transaction's rows before it calls us to count. So each delivery has an entry here until it is
 * counted, which tells the next holder of the row that the count is not final.
 */
struct OpenDelivery
{
	TransactionId xid;
	int pid;
};

using OpenDeliveries = SharedCache<OpenDelivery, 2048, 4>;

constinit std::atomic<uint64> *lost = nullptr; /* failures that found no entry */

/* A delivery of this transaction. */
struct DeliveryNote
{
	Key key;
	SubTransactionId sub;
	int64 head;
	int64 delivered_to; /* below head: none */
	int64 delay;		/* time from its rollback to the next delivery */
	int32 counted;		/* failures of head that the cache has counted so far */
	int32 written;		/* of these, the ones that this claim wrote into the cursor */
	bool reserved;
	bool spare; /* it gets no entry if it rolls back */
	bool excused;
};

/* How many work queue messages one rollback may add, so that a large batch does not evict everything else. */
constexpr uint32 max_noted_messages = 1000;

constexpr uint32 kept_notes = 64;
constinit KeptArray<DeliveryNote, kept_notes> notes = {};
constinit bool excused = false;	   /* what is rolled back is no message's fault */
constinit uint32 burials = 0;	   /* number of notes that are burials */
constinit uint32 new_messages = 0; /* number of notes for which is_new_message holds */
constinit SubTransactionId excused_sub = InvalidSubTransactionId;

/*
 * Low counts are evicted first, or a message that keeps failing beside many others would never become a dead letter.
 * Eviction is also the only thing that frees the entry of a message that has expired.
 */
int64
worth(const FailedHead &failed)
{
	return failed.reserved > 0 ? PG_INT64_MAX : failed.aborted;
}

void
release(Failures::Entry &entry, bool reserved)
{
	if (reserved && entry.value.reserved > 0)
		entry.value.reserved--;
	if (entry.value.reserved == 0 && entry.value.aborted == 0)
		entry = {};
}

/* Groups have no negative ids. */
bool
is_of_message(const Key *key)
{
	return key->sub_id < 0;
}

bool
is_burial(const DeliveryNote *note)
{
	return note->delivered_to < note->head;
}

bool
is_new_message(const DeliveryNote *note)
{
	return is_of_message(&note->key) && !note->reserved && !note->spare;
}

/* The row is free, so the entry's transaction has ended. A commit changes the count only if there is one. */
bool
is_being_counted(const OpenDelivery &open, int32 count)
{
	return open.pid != 0 && open.pid != MyProcPid && (count > 0 || !TransactionIdDidCommit(open.xid));
}

void
close_delivery(const DeliveryNote *note)
{
	if (!note->spare)
		OpenDeliveries::find(note->key, [](OpenDeliveries::Entry &entry) {
			if (entry.value.pid == MyProcPid)
				entry = {};
		});
}

/* Count a failure. Notes are rolled back newest first, so the entry ends up with the head of the oldest. */
void
roll_back(const DeliveryNote *note)
{
	const bool delivered = !is_burial(note) && !excused && !note->excused;
	const int32 aborted = note->counted < PG_INT32_MAX ? note->counted + delivered : PG_INT32_MAX;
	const TimestampTz now = GetCurrentTimestamp();
	const auto record = [&](Failures::Entry &entry, uint64 = 0) {
		FailedHead *failed = &entry.value;

		/* a later savepoint may have counted another head, or a seek forgotten this one */
		if (failed->head != note->head || failed->aborted < note->counted)
			failed->aborted = note->counted;
		failed->head = note->head;
		if (delivered)
		{
			failed->aborted += failed->aborted < PG_INT32_MAX;
			failed->delivered_to = Max(failed->delivered_to, note->delivered_to);
			failed->not_before = now + note->delay;
			failed->failed_at = now;
		}
		release(entry, note->reserved);
	};

	if (!note->spare && aborted == 0)
		Failures::find(note->key, record);
	else if (note->spare || (!Failures::insert(note->key, worth, aborted, record) && delivered))
		lost->fetch_add(1, std::memory_order_relaxed);
}

/* After a commit, deduct the failures that are now in the row. */
void
settle(const DeliveryNote *note)
{
	if (note->reserved)
		Failures::find(note->key, [&](Failures::Entry &entry) {
			if (entry.value.head == note->head)
				entry.value.aborted = Max(entry.value.aborted - note->written, 0);
			release(entry, true);
		});
}

void
ended(bool committed)
{
	while (notes.count > 0)
	{
		const DeliveryNote *note = &notes.items[--notes.count];

		if (committed)
			settle(note);
		else
			roll_back(note);
		close_delivery(note);
	}
	burials = 0;
	new_messages = 0;
	excused = false;
	excused_sub = InvalidSubTransactionId;
	kept_array_clear(&notes);
}

void
sub_aborted(SubTransactionId self)
{
	while (const DeliveryNote *note = kept_array_take(&notes, self))
	{
		Assert(burials > 0 || !is_burial(note));
		Assert(new_messages > 0 || !is_new_message(note));
		burials -= is_burial(note);
		new_messages -= is_new_message(note);
		roll_back(note);
		close_delivery(note);
	}
	excused = false;
}

/* This transaction's last claim of the cursor, or null. */
const DeliveryNote *
last_note(const Key *key)
{
	for (uint32 i = notes.count; i > 0; i--)
		if (notes.items[i - 1].key == *key)
			return &notes.items[i - 1];
	return nullptr;
}

} // namespace

const TransactionParticipant failed_delivery_participant = {
	nullptr, nullptr, ended, nullptr, kept_array_sub_committed<notes>, sub_aborted};

void
failed_delivery_init()
{
	static constinit const SharedPart part = {"queen lost failures", sizeof(*lost), nullptr, attach_to<lost>};

	shared_memory_join(&part);
	Failures::init("queen aborted deliveries");
	OpenDeliveries::init("queen open deliveries");
}

int32
failed_delivery_count(const Key *key, int64 head, bool own, FailedHead *found)
{
	const DeliveryNote *last;

	*found = {};
	if (test_mode.is_on)
		return 0;
	Failures::find(*key, [&](const Failures::Entry &entry) {
		if (entry.value.head == head)
			*found = entry.value;
	});
	/* the clock was set back, which must not prolong the delay */
	if (found->aborted > 0 && found->failed_at > GetCurrentTimestamp())
		found->not_before = 0;
	last = own && found->aborted > 0 ? last_note(key) : nullptr;
	return last != nullptr && last->head == head ? Max(found->aborted - last->counted, 0) : found->aborted;
}

bool
failed_delivery_is_settled(const Key *key, int64 head, bool own, int32 count)
{
	OpenDelivery open = {};
	FailedHead failed;

	/* the entry was made before the row's last lock was released, and is removed after the count has changed */
	if (OpenDeliveries::peek(*key) != nullptr)
		OpenDeliveries::find(*key, [&](const OpenDeliveries::Entry &entry) { open = entry.value; });
	pg_read_barrier();
	if (is_being_counted(open, count))
		return false;
	return count == (Failures::peek(*key) != nullptr ? failed_delivery_count(key, head, own, &failed) : 0);
}

int64
failed_delivery_head(const Key *key)
{
	int64 head = -1;

	Failures::find(*key, [&](const Failures::Entry &entry) { head = entry.value.aborted > 0 ? entry.value.head : -1; });
	return head;
}

void
failed_delivery_each(Oid install_id, FunctionRef<void(int64 partition_id, int64 group_id, int64 head)> fn)
{
	Failures::each(install_id, [&](const Key &key, const FailedHead &failed) {
		if (failed.aborted > 0 && !is_of_message(&key))
			fn(key.id, key.sub_id, failed.head);
	});
}

bool
failed_delivery_buried(Oid install_id, int64 partition_id, int64 group_id)
{
	const Key key = {install_id, partition_id, group_id};
	const DeliveryNote *last = burials > 0 ? last_note(&key) : nullptr;

	return last != nullptr && is_burial(last);
}

static void
note_delivery(const Key &key, int64 head, int64 delivered_to, int32 written, int64 delay)
{
	const OpenDelivery open = {GetCurrentTransactionId(), MyProcPid};
	DeliveryNote note = {key, GetCurrentSubTransactionId(), head, delivered_to, delay, written, written, false, false};

	if (!Failures::exists() || test_mode.is_on)
		return;
	kept_array_reserve(&notes, 1);
	Failures::find(key, [&](Failures::Entry &entry) {
		note.reserved = entry.value.reserved < PG_UINT16_MAX;
		entry.value.reserved += note.reserved;
		if (entry.value.head == head)
			note.counted = Max(note.counted, entry.value.aborted);
	});
	note.excused = excused_sub != InvalidSubTransactionId && SubTransactionIsActive(excused_sub);
	note.spare = is_new_message(&note) && new_messages == max_noted_messages;
	new_messages += is_new_message(&note);
	burials += is_burial(&note);
	Assert(new_messages <= max_noted_messages);
	/* a rollback takes its notes from the end */
	Assert(notes.count == 0 || notes.items[notes.count - 1].sub <= note.sub);
	notes.items[notes.count++] = note;
	/* a large batch must not evict the entries of long transactions */
	if (!note.spare)
		(void) OpenDeliveries::insert(
			key, [](const OpenDelivery &) { return 1; }, notes.count == 1,
			[&](OpenDeliveries::Entry &entry, uint64) { entry.value = open; });
}

void
failed_delivery_note(Oid install_id, int64 partition_id, int64 group_id, int64 head, int64 delivered_to, int32 written,
					 int64 delay)
{
	note_delivery({install_id, partition_id, group_id}, head, delivered_to, written, delay);
}

static Key
key_of_message(Oid install_id, int64 log_id, int64 order)
{
	return {install_id, order, -log_id};
}

int32
failed_delivery_message(Oid install_id, int64 log_id, int64 order, bool own, TimestampTz *not_before)
{
	const Key key = key_of_message(install_id, log_id, order);
	FailedHead failed;
	const int32 aborted = failed_delivery_count(&key, 0, own, &failed);

	*not_before = failed.not_before;
	return aborted;
}

bool
failed_delivery_message_is_settled(Oid install_id, int64 log_id, int64 order, bool own, int32 count)
{
	const Key key = key_of_message(install_id, log_id, order);

	return failed_delivery_is_settled(&key, 0, own, count);
}

void
failed_delivery_message_note(Oid install_id, int64 log_id, int64 order, bool delivered, int32 written, int64 delay)
{
	note_delivery(key_of_message(install_id, log_id, order), 0, delivered ? 0 : -1, written, delay);
}

LocalArray<FailedMessage>
failed_delivery_messages(Oid install_id)
{
	LocalArray<FailedMessage> found = {};

	Failures::each(install_id, [&](const Key &key, const FailedHead &failed) {
		if (failed.aborted > 0 && is_of_message(&key))
			found.append({-key.sub_id, key.id});
	});
	return found;
}

void
failed_delivery_excuse()
{
	excused = true;
}

void
failed_delivery_excuse_subtransaction()
{
	excused_sub = GetCurrentSubTransactionId();
}

bool
failed_delivery_message_buried(Oid install_id, int64 log_id)
{
	for (uint32 i = burials > 0 ? notes.count : 0; i > 0; i--)
	{
		const DeliveryNote *note = &notes.items[i - 1];

		if (is_burial(note) && note->key == key_of_message(install_id, log_id, note->key.id))
			return true;
	}
	return false;
}

void
failed_delivery_end_delay(Oid install_id, int64 partition_id, int64 group_id)
{
	Failures::find({install_id, partition_id, group_id}, [](Failures::Entry &entry) { entry.value.not_before = 0; });
}

void
failed_delivery_forget(Oid install_id, int64 partition_id, int64 group_id)
{
	Failures::find({install_id, partition_id, group_id}, [](Failures::Entry &entry) {
		entry.value.aborted = 0;
		release(entry, false);
	});
}

/* queen_internal.stat_aborted() returns record; null without shared memory */
SQL_FUNCTION(queen_stat_aborted)
{
	int64 used = 0;
	int64 evicted = 0;

	if (!Failures::exists())
		PG_RETURN_NULL();
	Failures::count(&used, &evicted);
	return make_row(fcinfo, {count_cell(Failures::capacity), used, evicted, count_cell(lost->load())});
}

} // namespace queen
