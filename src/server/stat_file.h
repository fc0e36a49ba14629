/*
 * stat_file.h: statistics in shared memory that the postmaster keeps in a file over a clean restart, as the server's own.
 *
 * Never raises: a failure is logged. magic changes with the layout.
 */
#ifndef QUEEN_SERVER_STAT_FILE_H
#define QUEEN_SERVER_STAT_FILE_H

#include "server/pg.h"

namespace queen
{

/* write(file) returns false if it has failed. */
template <typename Write>
void
stat_file_save(const char *name, uint32 magic, Write write)
{
	char temporary[MAXPGPATH];

	(void) snprintf(temporary, sizeof(temporary), "%s.tmp", name);

	FILE *file = AllocateFile(temporary, PG_BINARY_W);
	bool written = file != nullptr && fwrite(&magic, sizeof(magic), 1, file) == 1 && write(file);

	if (file != nullptr && FreeFile(file) != 0)
		written = false;
	if (written)
		(void) durable_rename(temporary, name, LOG);
	else
	{
		ereport(LOG, (errcode_for_file_access(), errmsg("could not write file \"%s\": %m", temporary)));
		(void) remove(temporary);
	}
}

/* read(file) returns false if the data is invalid. */
template <typename Read>
void
stat_file_load(const char *name, uint32 magic, Read read)
{
	FILE *file = AllocateFile(name, PG_BINARY_R);
	uint32 found;

	if (file == nullptr)
	{
		if (errno != ENOENT)
			ereport(LOG, (errcode_for_file_access(), errmsg("could not read file \"%s\": %m", name)));
		return;
	}
	if (fread(&found, sizeof(found), 1, file) != 1 || found != magic || !read(file))
		ereport(LOG, (errcode(ERRCODE_DATA_CORRUPTED), errmsg("ignoring invalid data in file \"%s\"", name)));
	(void) FreeFile(file);
	/* or else it would get into backups, and from there to standbys */
	(void) remove(name);
}

} // namespace queen

#endif
