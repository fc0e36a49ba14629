/*
 * export_source.h: the queue of an export, and a snapshot that sees all of it. All functions raise.
 */
#ifndef QUEEN_TRANSFER_EXPORT_SOURCE_H
#define QUEEN_TRANSFER_EXPORT_SOURCE_H

#include "queue/queues.h"

namespace queen
{

struct ExportSource
{
	Snapshot snapshot; /* registered */
	TimestampTz now;
	QueueRow queue;
	bool exists; /* otherwise only its name and kind are set */
};

/* Find the queue (42704), and lock its tables against rewrites. */
void export_source_open(ExportSource *source, Name name);

/* Call before the last line. Raises 40001 if the scans may have missed rows. */
void export_source_check(const ExportSource *source);

} // namespace queen

#endif
