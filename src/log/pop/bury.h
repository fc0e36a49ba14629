/*
 * bury.h: making a message of a segment a dead letter.
 */
#ifndef QUEEN_LOG_POP_BURY_H
#define QUEEN_LOG_POP_BURY_H

#include "log/segments/log_reader.h"
#include "queue/queues.h"

namespace queen
{

/* A log queue's dead letter, without its message. */
struct LogBurial
{
	const QueueRow *queue;
	int64 partition_id;
	const char *partition;
	const char *consumer_group;
	int64 msg_offset;
	int32 attempts;
	text *error; /* may be null */
};

/*
 * Copy the message at letter->msg_offset, in the reader's current segment, to the dead letters, in the caller's
 * transaction. Raises; XX001 when the segment is corrupt.
 */
void log_bury(const LogBurial *letter, const LogReader *reader);

} // namespace queen

#endif
