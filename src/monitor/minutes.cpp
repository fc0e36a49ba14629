/*
 * minutes.cpp: the ring of samples, and its file. See minutes.h.
 *
 * Never raises. Locks: one LWLock, before those of queue/event_counts.cpp. The postmaster saves the ring when it shuts
 * down cleanly, and loads it when it starts. Keepers write it, and backends read it.
 */
#include "monitor/minutes.h"

#include "server/memory/shared_memory.h"
#include "server/settings.h"

namespace queen
{

namespace
{

constexpr const char *file_name = PGSTAT_STAT_PERMANENT_DIRECTORY "/queen_throughput.stat";
constexpr const char *temporary_name = PGSTAT_STAT_PERMANENT_DIRECTORY "/queen_throughput.tmp";

/* Changes with the layout of a slot. */
constexpr uint32 file_magic = 0x51540002;

union MinuteSlot
{
	MinuteMark mark;
	MinuteRecord record;
};
static_assert(sizeof(MinuteSlot) == 48, "the description of queen.throughput_size says so");

/* Positions only grow. The slots follow, and take no physical memory until they are used. */
struct MinutesShared
{
	LWLockPadded lock;
	uint64 capacity;
	uint64 tail; /* the oldest mark */
	uint64 head;
};

constinit MinutesShared *memory = nullptr;

MinuteSlot &
slot_at(uint64 position)
{
	return ((MinuteSlot *) (memory + 1))[position % memory->capacity];
}

uint64
next_mark(uint64 position)
{
	return position + 1 + slot_at(position).mark.records;
}

/* The position of the sample's first record whose queue_id is at least this one, or of the next mark. */
uint64
first_record(uint64 mark, int64 queue_id)
{
	uint64 low = mark + 1;

	for (uint64 high = next_mark(mark); low < high;)
	{
		const uint64 middle = low + (high - low) / 2;

		if (slot_at(middle).record.queue_id < queue_id)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

/* Write the mark after the head, with room for its records. The caller adds them, and then moves the head. */
void
begin_sample(const MinuteMark &mark)
{
	Assert(mark.records < memory->capacity);
	while (memory->head + 1 + mark.records - memory->tail > memory->capacity)
		memory->tail = next_mark(memory->tail);
	slot_at(memory->head).mark = mark;
}

/* Call visit(position, mark) for the marks of this database's tables, oldest first. */
template <typename Visit>
void
each_mark(Oid install_id, uint64 from, Visit visit)
{
	Assert(LWLockHeldByMe(&memory->lock.lock));
	for (uint64 at = from; at < memory->head; at = next_mark(at))
	{
		const MinuteMark &mark = slot_at(at).mark;

		if (mark.database == MyDatabaseId && mark.install_id == install_id)
			visit(at, mark);
	}
}

/* ---- the file ---- */

void
save(int code, Datum)
{
	FILE *file;
	bool written;

	/* after a crash, shared memory cannot be trusted */
	if (code != 0 || memory->head == memory->tail)
		return;
	file = AllocateFile(temporary_name, PG_BINARY_W);
	written = file != nullptr && fwrite(&file_magic, sizeof(file_magic), 1, file) == 1;
	for (uint64 at = memory->tail; written && at < memory->head; at++)
		written = fwrite(&slot_at(at), sizeof(MinuteSlot), 1, file) == 1;
	if (file != nullptr && FreeFile(file) != 0)
		written = false;
	if (written)
		(void) durable_rename(temporary_name, file_name, LOG);
	else
	{
		ereport(LOG, (errcode_for_file_access(), errmsg("could not write file \"%s\": %m", temporary_name)));
		(void) remove(temporary_name);
	}
}

/* Returns false if the file ends in the middle of a sample, or is of another version. */
bool
load_samples(FILE *file)
{
	MinuteSlot slot;
	uint32 magic;
	Size got;

	if (fread(&magic, sizeof(magic), 1, file) != 1 || magic != file_magic)
		return false;
	while ((got = fread(&slot, 1, sizeof(slot), file)) == sizeof(slot))
	{
		const uint32 records = slot.mark.records;
		const bool fits = records < memory->capacity;

		slot.mark.sampled = 0;
		if (fits)
			begin_sample(slot.mark);
		/* the following samples build on this one */
		else
			memory->tail = memory->head;
		for (uint64 i = 1; i <= records; i++)
			if (fread(fits ? &slot_at(memory->head + i) : &slot, sizeof(slot), 1, file) != 1)
				return false;
		if (fits)
			memory->head = next_mark(memory->head);
	}
	return got == 0;
}

void
load()
{
	FILE *file = AllocateFile(file_name, PG_BINARY_R);

	if (file == nullptr)
	{
		if (errno != ENOENT)
			ereport(LOG, (errcode_for_file_access(), errmsg("could not read file \"%s\": %m", file_name)));
		return;
	}
	if (!load_samples(file))
		ereport(LOG, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("ignoring invalid data in file \"%s\"", file_name)));
	(void) FreeFile(file);
	/* or else it would get into backups, and from there to standbys */
	(void) remove(file_name);
}

/* ---- shared memory ---- */

Size
measure()
{
	return sizeof(MinutesShared) + (Size) setting_throughput_size * 1024;
}

void
lay_out(void *at)
{
	memory = (MinutesShared *) memset(at, 0, sizeof(MinutesShared));
	memory->capacity = (measure() - sizeof(MinutesShared)) / sizeof(MinuteSlot);
	LWLockInitialize(&memory->lock.lock, LWLockNewTrancheId("queen_throughput"));
	load();
	on_shmem_exit(save, (Datum) 0);
}

void
forget_database(Oid database)
{
	(void) LWLockAcquire(&memory->lock.lock, LW_EXCLUSIVE);
	for (uint64 at = memory->tail; at < memory->head; at = next_mark(at))
		if (slot_at(at).mark.database == database)
			slot_at(at).mark.database = InvalidOid;
	LWLockRelease(&memory->lock.lock);
}

} // namespace

void
minutes_init()
{
	static constinit SharedPart part = {"queen throughput", 0, lay_out, attach_to<memory>, forget_database, measure};

	shared_memory_join(&part);
}

int64
minutes_room()
{
	return memory != nullptr ? (int64) memory->capacity - 1 : -1;
}

MinuteMark
minutes_last(Oid install_id)
{
	MinuteMark last = {};

	if (memory == nullptr)
		return last;
	(void) LWLockAcquire(&memory->lock.lock, LW_SHARED);
	each_mark(install_id, memory->tail, [&](uint64, const MinuteMark &mark) { last = mark; });
	LWLockRelease(&memory->lock.lock);
	return last;
}

void
minutes_append(const MinuteMark &mark, const MinuteRecord *records, void (*also)(void *arg), void *arg)
{
	(void) LWLockAcquire(&memory->lock.lock, LW_EXCLUSIVE);
	begin_sample(mark);
	for (uint32 i = 0; i < mark.records; i++)
		slot_at(memory->head + 1 + i).record = records[i];
	memory->head = next_mark(memory->head);
	also(arg);
	LWLockRelease(&memory->lock.lock);
}

bool
minutes_read(Oid install_id, const MinuteMark &newest, int64 first, int64 last, int64 queue_id,
			 const MinuteVisitor &visitor)
{
	uint64 from;
	uint64 until = 0;
	int64 sampled = 0;

	if (memory == nullptr)
		return true;
	(void) LWLockAcquire(&memory->lock.lock, LW_SHARED);
	from = memory->tail;
	/* if the clock was set back, the minutes are not in order */
	each_mark(install_id, from, [&](uint64 at, const MinuteMark &mark) {
		if (until == 0 && mark.is_full)
			from = at;
		if (mark.minute >= first && mark.minute <= last)
			until = at + 1;
		sampled = mark.sampled;
	});
	if (sampled == newest.sampled)
		each_mark(install_id, from, [&](uint64 at, const MinuteMark &mark) {
			if (at >= until)
				return;
			visitor.begin(mark, visitor.arg);
			for (uint64 i = queue_id != 0 ? first_record(at, queue_id) : at + 1;
				 i <= at + mark.records && (queue_id == 0 || slot_at(i).record.queue_id == queue_id); i++)
				visitor.record(slot_at(i).record, visitor.arg);
			visitor.end(visitor.arg);
		});
	LWLockRelease(&memory->lock.lock);
	return sampled == newest.sampled;
}

TimestampTz
minutes_cut_at()
{
	TimestampTz at = DT_NOBEGIN;

	if (memory == nullptr)
		return at;
	(void) LWLockAcquire(&memory->lock.lock, LW_SHARED);
	if (memory->tail > 0 && memory->tail < memory->head)
		at = slot_at(memory->tail).mark.minute * USECS_PER_MINUTE;
	LWLockRelease(&memory->lock.lock);
	return at;
}

} // namespace queen
