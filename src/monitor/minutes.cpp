/*
 * minutes.cpp: the ring of samples, and its files. See minutes.h.
 *
 * If less memory is reserved than the ring's capacity, its older slots spill into a file. If that fails, they are lost.
 *
 * Never raises. Locks: one LWLock, before those of queue/event_counts.cpp. The postmaster saves the ring when it shuts
 * down cleanly, and loads it when it starts. Keepers write it, and backends read it.
 */
#include "monitor/minutes.h"

#include <algorithm>

#include "server/memory/containers.h"
#include "server/memory/shared_memory.h"
#include "server/processes/agenda.h"
#include "server/settings.h"
#include "server/sizes.h"
#include "server/stat_file.h"

namespace queen
{

namespace
{

constexpr const char *file_name = PGSTAT_STAT_PERMANENT_DIRECTORY "/queen_throughput.stat";
constexpr const char *spill_name = PG_STAT_TMP_DIR "/queen_throughput.spill";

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
	uint64 reserved; /* the slots in memory */
	uint64 tail;	 /* the oldest mark */
	uint64 spilled;	 /* the slots from the tail up to here are in the file */
	uint64 recent;	 /* the oldest mark in memory */
	uint64 head;
	int32 last_spilled_minute; /* no mark in the file has a later one */
	bool has_spill_failed;	   /* when samples were last dropped, that was the reason */
};

constinit MinutesShared *memory = nullptr;

MinuteSlot &
in_memory(uint64 position)
{
	return ((MinuteSlot *) (memory + 1))[position % memory->reserved];
}

/* ---- spilled slots ---- */

bool
seek_slot(FILE *file, uint64 position)
{
	return file != nullptr && fseeko(file, (off_t) (position % memory->capacity * sizeof(MinuteSlot)), SEEK_SET) == 0;
}

void
move_tail(uint64 mark)
{
	memory->tail = mark;
	memory->spilled = Max(memory->spilled, mark);
	memory->recent = Max(memory->recent, mark);
}

/* If this fails, all samples before the recent ones are dropped. */
void
write_spilled(uint64 position, const MinuteSlot *slots, uint64 count)
{
	FILE *file = AllocateFile(spill_name, memory->tail == memory->spilled ? PG_BINARY_W : PG_BINARY_R "+");
	const bool written = seek_slot(file, position) && fwrite(slots, sizeof(MinuteSlot), count, file) == count;

	if (file != nullptr && FreeFile(file) == 0 && written)
		return;
	if (!memory->has_spill_failed)
		ereport(LOG, (errcode_for_file_access(), errmsg("could not write file \"%s\": %m", spill_name)));
	memory->has_spill_failed = true;
	move_tail(memory->recent);
}

/* Free some slots of a memory that is full. */
void
spill()
{
	constexpr uint64 at_once = 1024;
	const uint64 from = memory->spilled;
	const uint64 count =
		std::min({at_once, memory->reserved - from % memory->reserved, memory->capacity - from % memory->capacity});

	for (; memory->recent < from + count; memory->recent += 1 + in_memory(memory->recent).mark.records)
		memory->last_spilled_minute = Max(memory->last_spilled_minute, in_memory(memory->recent).mark.last_minute());
	write_spilled(from, &in_memory(from), count);
	memory->spilled = Max(memory->spilled, from + count);
}

/* Reads slots wherever they are. After a failure, those in the file read as zeros and their samples are skipped. */
struct SlotReader
{
	FILE *file = nullptr;
	bool has_failed = false;
	uint64 first = 0; /* the position of the buffer */
	uint64 count = 0;
	MinuteSlot buffer[128];

	void
	fill(uint64 position)
	{
		if (file == nullptr && (file = AllocateFile(spill_name, PG_BINARY_R)) != nullptr)
			(void) setvbuf(file, nullptr, _IONBF, 0);
		first = position - position % memory->capacity % lengthof(buffer);
		count = seek_slot(file, first) ? fread(buffer, sizeof(MinuteSlot), lengthof(buffer), file) : 0;
		has_failed = position - first >= count;
		if (has_failed && file != nullptr && feof(file))
			ereport(LOG, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("unexpected end of file \"%s\"", spill_name)));
		else if (has_failed)
			ereport(LOG, (errcode_for_file_access(), errmsg("could not read file \"%s\": %m", spill_name)));
	}

	/* Valid until the next call. */
	const MinuteSlot &
	at(uint64 position)
	{
		static constexpr MinuteSlot zeros = {};

		if (position >= memory->spilled)
			return in_memory(position);
		if (!has_failed && position - first >= count)
			fill(position);
		return has_failed ? zeros : buffer[position - first];
	}

	uint64
	next_mark(uint64 mark)
	{
		const uint64 next = mark + 1 + at(mark).mark.records;

		return mark < memory->recent && (has_failed || next > memory->recent) ? memory->recent : next;
	}

	void
	close() const
	{
		if (file != nullptr)
			(void) FreeFile(file);
	}
};

/* ---- samples ---- */

/* The position of the sample's first record whose queue_id is at least this one, or of the next mark. */
uint64
first_record(SlotReader *reader, uint64 mark, int64 queue_id)
{
	uint64 low = mark + 1;

	for (uint64 high = reader->next_mark(mark); low < high;)
	{
		const uint64 middle = low + (high - low) / 2;

		if (reader->at(middle).record.queue_id < queue_id)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

void
add_sample(const MinuteMark &mark, const MinuteRecord *records)
{
	SlotReader reader;

	Assert(mark.records < memory->capacity);
	while (memory->head + 1 + mark.records - memory->tail > memory->capacity)
	{
		move_tail(reader.next_mark(memory->tail));
		memory->has_spill_failed = reader.has_failed;
	}
	reader.close();
	for (uint32 i = 0; i <= mark.records; i++)
	{
		if (memory->head == memory->spilled + memory->reserved)
			spill();
		in_memory(memory->head++) = i == 0 ? MinuteSlot{mark} : MinuteSlot{.record = records[i - 1]};
	}
}

/* Call visit(position, mark) for the marks of this database's tables, oldest first. */
template <typename Visit>
void
each_mark(SlotReader *reader, Oid install_id, uint64 from, uint64 until, Visit visit)
{
	Assert(LWLockHeldByMe(&memory->lock.lock));
	for (uint64 at = from, next; at < until; at = next)
	{
		const MinuteMark mark = reader->at(at).mark;

		next = reader->next_mark(at);
		if (mark.database == MyDatabaseId && mark.install_id == install_id)
			visit(at, mark);
	}
}

/* The samples that describe some minutes. */
struct Replay
{
	uint64 from;
	uint64 until;
	bool begins_full;
	int64 sampled; /* of the newest mark of all */
};

/* If the clock was set back, the minutes are not in order. */
Replay
plan_replay(SlotReader *reader, Oid install_id, uint64 from, int64 first, int64 last)
{
	Replay replay = {from};

	each_mark(reader, install_id, from, memory->head, [&](uint64 at, const MinuteMark &mark) {
		if (replay.until == 0 && mark.is_full)
			replay = {at, 0, true};
		if (mark.last_minute() >= first && mark.minute <= last)
			replay.until = at + 1;
		replay.sampled = mark.sampled;
	});
	return replay;
}

/* ---- across a restart ---- */

/* No keeper has sampled the last minutes of a sleeping database. They had no events; their backlog is not known here. */
bool
save_quiet_minutes(SlotReader *reader, FILE *file)
{
	const TimestampTz now = GetCurrentTimestamp();

	for (uint64 at = memory->tail; at < memory->head; at = reader->next_mark(at))
	{
		const MinuteMark last = reader->at(at).mark;
		const bool is_recent = last.sampled != 0 && (last.next_minute + 2) * USECS_PER_MINUTE >= now - longest_sleep;
		const Agenda *agenda = is_recent ? agenda_of(last.database) : nullptr;

		if (agenda == nullptr || agenda->quiet_minute != last.next_minute)
			continue;

		const int64 until = std::min<TimestampTz>(agenda->quiet_until, now) / USECS_PER_MINUTE;
		const MinuteSlot quiet = {{last.database, last.install_id, 0, last.next_minute, (int32) until, true, true}};

		if (until > last.next_minute && fwrite(&quiet, sizeof(quiet), 1, file) != 1)
			return false;
	}
	return true;
}

void
save(int code, Datum)
{
	SlotReader reader;

	/* after a crash, shared memory cannot be trusted */
	if (code != 0 || memory->head == memory->tail)
		return;
	stat_file_save(file_name, file_magic, [&](FILE *file) {
		for (uint64 at = memory->tail; at < memory->head; at++)
			if (fwrite(&reader.at(at), sizeof(MinuteSlot), 1, file) != 1 || reader.has_failed)
				return false;
		return save_quiet_minutes(&reader, file);
	});
	reader.close();
	(void) remove(spill_name);
}

/* Returns false if the file ends in the middle of a sample. */
bool
load_samples(FILE *file, LocalArray<MinuteRecord> *records)
{
	MinuteSlot slot;
	Size got;

	while ((got = fread(&slot, 1, sizeof(slot), file)) == sizeof(slot))
	{
		MinuteMark mark = slot.mark;

		mark.sampled = 0;
		for (records->count = 0; (uint32) records->count < mark.records; records->append(slot.record))
			if (fread(&slot, sizeof(slot), 1, file) != 1)
				return false;
		if (mark.records < memory->capacity)
			add_sample(mark, records->items);
		/* the following samples build on this one */
		else
			move_tail(memory->head);
	}
	return got == 0;
}

void
load()
{
	LocalArray<MinuteRecord> records = {};

	records.reserve(1);
	stat_file_load(file_name, file_magic, [&](FILE *file) { return load_samples(file, &records); });
	pfree(records.items);
}

/* ---- shared memory ---- */

Size
measure()
{
	return sizeof(MinutesShared) + (Size) size_reserved(&setting_throughput_size) * 1024;
}

void
lay_out(void *at)
{
	memory = (MinutesShared *) memset(at, 0, sizeof(MinutesShared));
	memory->capacity = (uint64) setting_throughput_size * 1024 / sizeof(MinuteSlot);
	memory->reserved = (measure() - sizeof(MinutesShared)) / sizeof(MinuteSlot);
	LWLockInitialize(&memory->lock.lock, LWLockNewTrancheId("queen_throughput"));
	(void) remove(spill_name);
	load();
	on_shmem_exit(save, (Datum) 0);
}

void
forget_database(Oid database)
{
	SlotReader reader;

	(void) LWLockAcquire(&memory->lock.lock, LW_EXCLUSIVE);
	for (uint64 at = memory->tail; at < memory->head; at = std::max(reader.next_mark(at), memory->tail))
	{
		MinuteSlot slot = reader.at(at);

		if (slot.mark.database != database)
			continue;
		slot.mark.database = InvalidOid;
		if (at >= memory->spilled)
			in_memory(at) = slot;
		else
			write_spilled(at, &slot, 1);
	}
	reader.close();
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
	const auto keep = [&](uint64, const MinuteMark &mark) { last = mark; };
	SlotReader reader;

	if (memory == nullptr)
		return last;
	(void) LWLockAcquire(&memory->lock.lock, LW_SHARED);
	each_mark(&reader, install_id, memory->recent, memory->head, keep);
	if (!OidIsValid(last.database))
		each_mark(&reader, install_id, memory->tail, memory->recent, keep);
	reader.close();
	LWLockRelease(&memory->lock.lock);
	return last;
}

void
minutes_append(const MinuteMark &mark, const MinuteRecord *records, void (*also)(void *arg), void *arg)
{
	(void) LWLockAcquire(&memory->lock.lock, LW_EXCLUSIVE);
	add_sample(mark, records);
	also(arg);
	LWLockRelease(&memory->lock.lock);
}

bool
minutes_read(Oid install_id, const MinuteMark &newest, int64 first, int64 last, int64 queue_id,
			 const MinuteVisitor &visitor)
{
	SlotReader reader;
	Replay replay = {};

	if (memory == nullptr)
		return true;
	(void) LWLockAcquire(&memory->lock.lock, LW_SHARED);
	if (memory->tail < memory->recent && first > memory->last_spilled_minute)
		replay = plan_replay(&reader, install_id, memory->recent, first, last);
	if (!replay.begins_full)
		replay = plan_replay(&reader, install_id, memory->tail, first, last);
	if (replay.sampled == newest.sampled)
		each_mark(&reader, install_id, replay.from, replay.until, [&](uint64 at, const MinuteMark &mark) {
			visitor.begin(mark, visitor.arg);
			for (uint64 i = queue_id != 0 ? first_record(&reader, at, queue_id) : at + 1;
				 i <= at + mark.records && (queue_id == 0 || reader.at(i).record.queue_id == queue_id); i++)
				visitor.record(reader.at(i).record, visitor.arg);
			if (at >= memory->recent || !reader.has_failed)
				visitor.end(visitor.arg);
		});
	reader.close();
	LWLockRelease(&memory->lock.lock);
	return replay.sampled == newest.sampled;
}

TimestampTz
minutes_cut_at()
{
	TimestampTz at = DT_NOBEGIN;
	SlotReader reader;

	if (memory == nullptr)
		return at;
	(void) LWLockAcquire(&memory->lock.lock, LW_SHARED);
	if (memory->tail > 0 && memory->tail < memory->head)
		at = reader.at(memory->tail).mark.minute * USECS_PER_MINUTE;
	reader.close();
	LWLockRelease(&memory->lock.lock);
	return at;
}

bool
minutes_lack_file()
{
	return memory != nullptr && memory->has_spill_failed;
}

} // namespace queen
