/*
 * push_buffer.h: what this transaction has pushed and not yet written.
 *
 * Frames are kept in push order, under the names of their partitions. Subtransactions nest, so a rollback to a
 * savepoint always removes the newest frames. Up to queen.push_buffer_size of the newest are in memory, the rest in a
 * temporary file.
 */
#ifndef QUEEN_LOG_PUSH_PUSH_BUFFER_H
#define QUEEN_LOG_PUSH_PUSH_BUFFER_H

#include "core/segment.h"
#include "log/push/frame_file.h"
#include "server/calls/errors.h"
#include "server/pg.h"

namespace queen
{

struct BufferedQueue
{
	Oid install_id; /* the installation that it was pushed to; see lock_for_push */
	pg_uuid_t tenant;
	Name name;
	bool may_create;	  /* queen.auto_create was on at a push */
	bool looked;		  /* a push has checked that it is not a work queue */
	uint64 looked_in;	  /* names_generation() at that time */
	bool record_producer; /* these two options are as of the last push_target */
	bool encrypted;
	bool begins_encrypted; /* it is yet to be created, and has got an encrypted message */
	uint64 void_below;	   /* earlier frames were pushed before this transaction dropped the queue, or are written */
	uint32 hash;		   /* of the install_id, the tenant and the name */
	bool is_captured;	   /* a capture has pushed to it; see push_target_of_capture */
};

struct BufferedFrame;

struct BufferedPartition
{
	BufferedQueue *queue;
	Name name;
	uint32 hash;		 /* of the install_id, the tenant and both names */
	uint32 number;		 /* identifies it in the file */
	BufferedFrame *last; /* the newest frame in memory, linked back to the oldest there */
	uint32 count;		 /* of frames in memory */
};

struct BufferedFrame
{
	BufferedFrame *previous;			  /* of the whole buffer */
	BufferedFrame *previous_of_partition; /* of the partition */
	BufferedPartition *partition;
	uint64 number;	   /* in the buffer, from 0 */
	Size size;		   /* of this allocation */
	bool keyed;		   /* it came with a dedup_key … */
	PushKey key;	   /* … which is this */
	core::Frame frame; /* its views point into this allocation */
};

/* Find or add the partition's entry. May raise for memory. */
BufferedPartition *push_buffer_partition(Oid install_id, const pg_uuid_t *tenant, Name queue, Name partition);

/* The same for a queue that has an entry. */
BufferedPartition *push_buffer_partition_of(BufferedQueue *queue, Name partition);

/*
 * Add a message, copying its headers and payload. headers and key may be null. An addressed
 * message is only for the consumer groups that its headers name; see segment_is_for. May raise.
 */
void push_buffer_add(BufferedPartition *partition, const core::Uuid *id, bool raw, const Jsonb *headers,
					 const void *payload, Size payload_size, const PushKey *key, bool addressed = false);

/* The same for a frame that is ready. */
void push_buffer_add_frame(BufferedPartition *partition, const core::Frame *frame, const PushKey *key);

/* headers may be null. */
inline void
frame_set_headers(core::Frame *frame, const Jsonb *headers)
{
	frame->has_headers = headers != nullptr;
	if (headers != nullptr)
		frame->headers = {(const uint8 *) VARDATA_ANY(headers), VARSIZE_ANY_EXHDR(headers)};
}

/* The first buffered message with a dedup_key. Null proves nothing, since not all keys are remembered. */
const core::Uuid *push_buffer_find_key(const BufferedPartition *partition, const core::Uuid *key_hash);

/* How many frames in the buffer have a dedup_key. */
uint64 push_buffer_keyed();

/* This transaction drops or purges the queue: what was pushed to it is void, unless that is rolled back. May raise. */
void push_buffer_void(const pg_uuid_t *tenant, Name queue);

/* The queue's entry, or null. */
BufferedQueue *push_buffer_find_queue(Oid install_id, const pg_uuid_t *tenant, Name queue);

/* Later flushes skip the frames that the queue has now, unless this is rolled back. May raise. */
void push_buffer_skip(BufferedQueue *queue);

/* Frames in the buffer, in memory and in the file, void ones included. */
uint64 push_buffer_count();

/* All partitions that were pushed to, in (tenant, queue, partition) order; palloc'ed in the current context. */
BufferedPartition **push_buffer_sorted(int *count);

/* How many partitions have a number. */
uint32 push_buffer_partitions();

/* The newest frame in memory, or null. */
const BufferedFrame *push_buffer_last();

/* Returns null if nothing has spilled. Otherwise spills the rest and returns the file. May raise. */
FrameFile *push_buffer_file();

/* Free the buffer after it was written or rolled back to savepoints. May raise an I/O error. */
void push_buffer_close();

/* The transaction is over: forget everything. Never raises. */
void push_buffer_forget();

/* Savepoints; see TransactionParticipant. Never raise. */
void push_buffer_sub_committed(SubTransactionId self, SubTransactionId parent);
void push_buffer_sub_aborted(SubTransactionId self);

} // namespace queen

#endif
