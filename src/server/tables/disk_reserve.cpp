/*
 * disk_reserve.cpp: free space, the refusal of producers, and the reserve file. See disk_reserve.h.
 *
 * Locks: a table, to read, while the disk is full. The file has none: in a race it ends up a little larger or smaller
 * than intended. Runs in backends and workers.
 */
#include "server/tables/disk_reserve.h"

#include "server/clock.h"
#include "server/memory/shared_cache.h"
#include "server/object_changes.h"
#include "server/processes/agenda.h"
#include "server/tables/wal_room.h"
#include "server/transactions/caught_error.h"

namespace queen
{

namespace
{

/* The end of the reserve is for VACUUM and for new processes, each of which needs less than a piece. */
constexpr int64 last_part = megabyte;
constexpr int64 piece = 256 * kilobyte;

/* If rows took this, too, VACUUM could not make room for more, nor an index split a page. */
constexpr int64 left_by_rows = 2 * piece;

/* The server stops if a checkpoint cannot write its few small files. */
constexpr int64 checkpoint_room = piece / 4;
constexpr int64 left_by_indexes = 2 * checkpoint_room;

/* Smaller queues have no file, so that many little databases cost nothing. */
constexpr int64 min_queue_bytes = 128 * kilobyte;

/* No disk fills faster. */
constexpr int64 max_bytes_per_microsecond = 4000;

/* How long a writer waits for a checkpoint to make room for WAL. */
constexpr int64 checkpoint_patience = 2 * USECS_PER_SEC;

/* How long consumers are refused for the sake of a VACUUM, which may never come. */
constexpr int64 vacuum_patience = 20 * USECS_PER_SEC;

struct Alarm
{
};
using Alarms = SharedCache<Alarm, 64, 8>;

constinit int setting_disk_reserve = 64;
constinit emit_log_hook_type next_log_hook = nullptr;
constinit DiskRefusalHook on_refused_growth = nullptr;

/* Base backups, pg_rewind and pg_checksums skip files with this prefix. */
struct ReserveFile
{
	char path[MAXPGPATH];
	int64 size;

	explicit ReserveFile(const char *directory = DatabasePath)
	{
		struct stat status;

		(void) snprintf(path, sizeof(path), "%s/pgsql_tmp.queen_reserve", directory);
		size = stat(path, &status) == 0 ? status.st_size : 0;
	}

	bool
	shrink_to(int64 wanted) const
	{
		return size > Max(wanted, 0) && (wanted <= 0 ? unlink(path) : truncate(path, wanted)) == 0;
	}
};

DiskSpace
measure(const char *directory)
{
	struct statvfs status;

	if (statvfs(directory, &status) != 0 || status.f_blocks == 0)
		return {PG_INT64_MAX, 0};
	return {(int64) status.f_bavail * (int64) status.f_frsize,
			Min(setting_disk_reserve * megabyte, (int64) (status.f_blocks / 16) * (int64) status.f_frsize)};
}

/* Measures only if the disk may have filled up since the last time. Sets *space if it returns true. */
bool
is_low(Oid tablespace, DiskSpace *space)
{
	struct Ample
	{
		Oid tablespace;
		int64 until;
	};
	static constinit Ample known[8] = {};
	Ample &ample = known[OidIsValid(tablespace) ? 1 + tablespace % (lengthof(known) - 1) : 0];
	const int64 now = monotonic_now();

	if (setting_disk_reserve == 0 || (ample.tablespace == tablespace && now < ample.until))
		return false;
	*space = disk_space(tablespace);
	ample = {tablespace, now + Min((space->free - space->reserve) / max_bytes_per_microsecond, USECS_PER_SEC)};
	return space->is_low();
}

void
sound_alarm()
{
	static constinit int64 quiet_until = 0;
	const int64 now = monotonic_now();

	if (now < quiet_until)
		return;
	quiet_until = now + USECS_PER_SEC;
	Alarms::insert({}, [](Alarms::Entry &, uint64) {});
	agenda_request(WorkerKind::keeper);
}

/* The server stops if it cannot write WAL. So wait for room, take it from the file, or refuse to write. */
void
await_wal_room()
{
	static constinit XLogRecPtr has_room_until = InvalidXLogRecPtr;
	static constinit int64 refused_at = 0;
	const auto has_room = [] { return disk_watch_wal() != WalRoom::none; };

	/* our own last record tells how far WAL has got, without a lock */
	if (ProcLastRecPtr < has_room_until || !INTERRUPTS_CAN_BE_PROCESSED())
		return;

	const WalRoom room = disk_watch_wal();

	if (room != WalRoom::ample)
		agenda_wake_launcher();
	if (room != WalRoom::none)
	{
		has_room_until = GetXLogInsertRecPtr() + (uint64) wal_segment_size / (room == WalRoom::tight ? 64 : 8);
		return;
	}
	/* a caller that is refused may try again at once */
	if (const int64 began = monotonic_now(); began - refused_at >= checkpoint_patience)
		while (!has_room() && monotonic_now() - began < checkpoint_patience)
		{
			(void) WaitLatch(nullptr, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, 10, PG_WAIT_EXTENSION);
			CHECK_FOR_INTERRUPTS();
		}
	if (const ReserveFile file;
		has_room() ||
		(file.shrink_to(Max(file.size - wal_segment_size - 2 * wal_room_margin, last_part)) && has_room()))
		return;
	refused_at = monotonic_now();
	on_refused_growth();
	ereport(
		ERROR,
		(errcode(ERRCODE_DISK_FULL), errmsg("could not reserve space for WAL: %s", strerror(ENOSPC)),
		 errdetail("No checkpoint has freed a file in pg_wal yet."),
		 errhint(
			 "Try again. If that does not help, see whether pg_replication_slots, pg_stat_archiver or wal_keep_size "
			 "shows what retains WAL, or add disk space.")));
}

/* By a sample of the free space map: has VACUUM freed a quarter of the file, or as much as the reserve? */
bool
has_room(Relation heap, int64 reserve)
{
	const int64 blocks = RelationGetNumberOfBlocks(heap);
	const int64 samples = Min(blocks, 64);
	int64 empty = 0;

	for (int64 i = 0; i < samples; i++)
		empty += GetRecordedFreeSpace(heap, (BlockNumber) (i * blocks / samples)) > BLCKSZ / 2;
	return empty * 4 >= samples || (empty - 1) * blocks / samples * BLCKSZ >= reserve;
}

bool
table_has_room(Table which, int64 reserve)
{
	Relation table = open_table(which, AccessShareLock);
	Relation toast = table_open(table->rd_rel->reltoastrelid, AccessShareLock);
	const bool room =
		has_room(RelationGetNumberOfBlocks(toast) > RelationGetNumberOfBlocks(table) ? toast : table, reserve);

	table_close(toast, AccessShareLock);
	table_close(table, NoLock);
	return room;
}

/* The bytes are random, because zeros take no space on a file system that compresses. */
void
grow(const ReserveFile &file, int64 wanted)
{
	const std::span words((uint64 *) palloc(piece), piece / sizeof(uint64));
	const int fd = OpenTransientFile(file.path, O_WRONLY | O_CREAT | O_APPEND | PG_BINARY);
	bool written = fd >= 0;

	for (int64 size = file.size; written && size < wanted; size += piece)
	{
		CHECK_FOR_INTERRUPTS();
		for (uint64 &word : words)
			word = pg_prng_uint64(&pg_global_prng_state);
		errno = ENOSPC; /* a short write sets none */
		written = write(fd, words.data(), piece) == piece;
	}
	if (!written)
		ereport(LOG, (errcode_for_file_access(), errmsg("could not write to file \"%s\": %m", file.path)));
	if (fd >= 0)
		(void) CloseTransientFile(fd);
	pfree(words.data());
}

/* If the drop is rolled back, the keeper writes the file again. */
void
drop_with_extension(ObjectAccessType access, Oid class_id, Oid object_id)
{
	if (access == OAT_DROP && class_id == ExtensionRelationId && object_id == get_extension_oid("queen", true))
		(void) ReserveFile().shrink_to(0);
}

} // namespace

extern "C"
{
/* A new process fails if it cannot write the relation cache's init file. Make room for the next attempt. */
static void
queen_disk_log(ErrorData *error)
{
	if (error->elevel == FATAL && error_is_disk_full(error) && DatabasePath != nullptr)
	{
		/* without measuring, since statvfs does not show every quota */
		const ReserveFile file;

		(void) file.shrink_to(file.size - piece);
	}
	if (next_log_hook != nullptr)
		next_log_hook(error);
}
}

DiskSpace
disk_space(Oid tablespace)
{
	char *directory = GetDatabasePath(MyDatabaseId, OidIsValid(tablespace) ? tablespace : MyDatabaseTableSpace);
	const DiskSpace space = measure(directory);

	pfree(directory);
	return space;
}

void
disk_admit(Table table)
{
	DiskSpace space;

	if (!is_low(get_rel_tablespace(table_oid(table)), &space))
		return;
	sound_alarm();
	/* even then its indexes may grow */
	if (space.free >= space.reserve / 2 && table_has_room(table, space.reserve))
		return;
	ereport(
		ERROR,
		(errcode(ERRCODE_DISK_FULL), errmsg("could not accept new messages: %s", strerror(ENOSPC)),
		 errdetail("The disk has %s free, and the last %s are reserved for consumers.", size_in_words(space.free),
				   size_in_words(space.reserve)),
		 errhint("Let consumers catch up, purge a queue, or add disk space. queen.disk_reserve sets the reserve.")));
}

void
disk_before_write(Relation table)
{
	DiskSpace space;

	await_wal_room();
	if (!is_low(table->rd_rel->reltablespace, &space))
		return;
	/* in steps, since whatever has filled the disk may take it, too */
	if (space.free < left_by_rows + space.reserve / 4 && !OidIsValid(table->rd_rel->reltablespace))
	{
		const ReserveFile file;

		(void) file.shrink_to(Max(file.size - left_by_rows - space.reserve / 4, last_part));
	}
	sound_alarm();
}

void
disk_before_growth(Relation table)
{
	DiskSpace space;

	if (!is_low(table->rd_rel->reltablespace, &space) || space.free >= left_by_rows)
		return;
	disk_before_write(table);
	space = disk_space(table->rd_rel->reltablespace);
	/* a row that fits in still makes the indexes grow, until a VACUUM that the end of the file pays for */
	if (space.free < left_by_rows && RelationGetNumberOfBlocks(table) >= megabyte / BLCKSZ &&
		((space.free < left_by_indexes && !OidIsValid(table->rd_rel->reltablespace) && ReserveFile().size > 0) ||
		 GetPageWithFreeSpace(table, BLCKSZ / 4) == InvalidBlockNumber))
	{
		on_refused_growth();
		ereport(ERROR,
				(errcode(ERRCODE_DISK_FULL),
				 errmsg("could not extend table \"%s\": %s", RelationGetRelationName(table), strerror(ENOSPC)),
				 errhint("Try again after a vacuum has freed the space of completed messages, or add disk space.")));
	}
}

WalRoom
disk_watch_wal()
{
	const DiskSpace space = measure(XLOGDIR);

	/* a small disk's reserve is less than a segment */
	if (space.reserve == 0 || space.free >= Max(space.reserve, 2 * (int64) wal_segment_size + wal_room_margin))
		return WalRoom::ample;
	return wal_room_keep(space.free, disk_allows_checkpoint()) ? WalRoom::tight : WalRoom::none;
}

bool
disk_allows_checkpoint()
{
	const DiskSpace space = measure(".");

	return space.reserve == 0 || space.free >= checkpoint_room;
}

bool
disk_reserve_give_piece(Oid database)
{
	char directory[MAXPGPATH];

	(void) snprintf(directory, sizeof(directory), "base/%u", database);

	const ReserveFile file(directory);

	return file.shrink_to(file.size - piece);
}

bool
disk_take_alarm()
{
	return Alarms::find({}, [](Alarms::Entry &entry) { entry = {}; });
}

void
disk_reserve_fit(int64 queue_bytes)
{
	static constinit int64 has_room_at = 0;
	const DiskSpace space = measure(DatabasePath);
	const ReserveFile file;
	const int64 wanted = space.reserve == 0 || queue_bytes < min_queue_bytes
							 ? 0
							 : last_part + (Min(queue_bytes, space.reserve) + piece - 1) / piece * piece;

	if (space.free >= left_by_indexes || has_room_at == 0)
		has_room_at = monotonic_now();
	if (monotonic_now() - has_room_at > vacuum_patience)
		(void) file.shrink_to(file.size - piece);
	else if (file.size >= wanted)
		(void) file.shrink_to(wanted);
	else if (space.free - (wanted - file.size) >= 2 * space.reserve)
		grow(file, wanted);
	else if (file.size < last_part && space.free >= 3 * last_part)
		grow(file, last_part); /* the disk has filled before the file was written */
}

void
disk_reserve_rescue()
{
	const ReserveFile file;

	if (measure(DatabasePath).free < piece)
		(void) file.shrink_to(file.size - piece);
}

const char *
size_in_words(int64 bytes)
{
	return TextDatumGetCString(DirectFunctionCall1(pg_size_pretty, Int64GetDatum(bytes)));
}

void
disk_reserve_init(DiskRefusalHook on_refusal)
{
	on_refused_growth = on_refusal;
	DefineCustomIntVariable(
		"queen.disk_reserve", "Sets the disk space that is reserved for consumers.",
		"New messages are refused if less is free. At most a sixteenth of the disk is reserved. 0 disables the reserve.",
		&setting_disk_reserve, setting_disk_reserve, 0, 16 * 1024, PGC_SIGHUP, GUC_UNIT_MB, nullptr, nullptr, nullptr);
	Alarms::init("queen disk alarms");
	next_log_hook = emit_log_hook;
	emit_log_hook = queen_disk_log;
	object_changes_listen(drop_with_extension);
}

} // namespace queen
