/*
 * disk_reserve.h: keeping enough disk space for consumers, since taking a message writes a row, too.
 *
 * Producers are refused before they fill the disk. In case something else fills it, a file holds space that is given up
 * when a write needs it. See src/upkeep/space.README.md.
 */
#ifndef QUEEN_SERVER_TABLES_DISK_RESERVE_H
#define QUEEN_SERVER_TABLES_DISK_RESERVE_H

#include "server/tables/relations.h"

namespace queen
{

inline constexpr int64 kilobyte = 1024;
inline constexpr int64 megabyte = 1024 * kilobyte;

/* Of a file system, in bytes. */
struct DiskSpace
{
	int64 free;
	int64 reserve; /* queen.disk_reserve, or less on a small disk */

	bool
	is_low() const
	{
		return free < reserve;
	}
};

/* InvalidOid is the database's tablespace. A disk that cannot be measured counts as empty. */
DiskSpace disk_space(Oid tablespace);

/* Call before accepting new messages for a table. Raises 53100 if they would use up the reserve. */
void disk_admit(Table table);

/*
 * Call before each change of a table. On a full disk, this frees some of the file, wakes the keeper, and may wait for a
 * checkpoint. Raises 53100 if there is no room for WAL even then.
 */
void disk_before_write(Relation table);

/* Call before adding a row version. Raises 53100 if a large table would take the very last of the disk. */
void disk_before_growth(Relation table);

enum class WalRoom : uint8
{
	ample,
	tight, /* it depends on checkpoints */
	none,  /* for another segment */
};

/* For writers that do not ask, such as VACUUM. Requests a checkpoint if one is needed. Never raises. */
WalRoom disk_watch_wal();

/* Would a checkpoint find room for its files? If not, it would stop the server. Never raises. */
bool disk_allows_checkpoint();

/* For the launcher: free a piece of a database's file in the data directory. Returns false if it has none. */
bool disk_reserve_give_piece(Oid database);

/* Has a process of this database met a full disk since the last call? Never raises. */
bool disk_take_alarm();

/* Fit the file to queues of this size, as far as there is room. */
void disk_reserve_fit(int64 queue_bytes);

/* If the disk is completely full, free some of the file's last part, which writes do not get. Never raises. */
void disk_reserve_rescue();

/* As pg_size_pretty. */
const char *size_in_words(int64 bytes);

using DiskRefusalHook = void (*)();

/* Defines queen.disk_reserve. on_refusal is called just before a write is refused. */
void disk_reserve_init(DiskRefusalHook on_refusal);

} // namespace queen

#endif
