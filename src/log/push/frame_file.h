/*
 * frame_file.h: the temporary file to which a full push buffer spills its frames, in push order.
 *
 * It is deleted when the transaction ends, counts against temp_file_limit, and is only appended to or cut back.
 * Functions raise on I/O errors unless noted.
 */
#ifndef QUEEN_LOG_PUSH_FRAME_FILE_H
#define QUEEN_LOG_PUSH_FRAME_FILE_H

#include "core/segment.h"
#include "server/pg.h"

namespace queen
{

struct FilePosition
{
	int file;
	off_t offset;
};

struct FrameFile
{
	BufFile *file; /* null until the first append */
	FilePosition end;
	uint64 count; /* frames before end */
	bool at_end;  /* the file's position is end; not so after a cut or a read */
	uint64 read;  /* frames read since the last rewind */
};

/* A message's dedup_key. */
struct PushKey
{
	core::Uuid hash;
	uint32 window_ms; /* its own; 0: the queue's */
};

/* The header that precedes a frame's bytes. */
struct StoredFrame
{
	core::Uuid message_id;
	uint32 partition; /* its number in the buffer */
	bool raw;
	bool text;
	bool has_headers;
	bool text_headers;
	bool keyed;
	bool addressed;
	PushKey key; /* of a keyed one */
	Size headers_size;
	Size payload_size;
};

/* Append a frame; the end has not moved when this raises. key: null for a frame without a dedup_key. */
void frame_file_append(FrameFile *file, uint32 partition, const core::Frame *frame, const PushKey *key);

/* Discard everything after end, where the file ended when it had count frames. Never raises; does no I/O. */
void frame_file_cut(FrameFile *file, FilePosition end, uint64 count);

/* Read from the beginning. */
void frame_file_rewind(FrameFile *file);

/* The next frame's head; false after the last. Then frame_file_body must follow. */
bool frame_file_next(FrameFile *file, StoredFrame *head);

/* Read its headers and payload into bytes. */
void frame_file_body(FrameFile *file, const StoredFrame *head, uint8 *bytes);

/* Where the next read begins, and a later read from there. frame_file_next cannot follow the second. */
FilePosition frame_file_tell(FrameFile *file);
void frame_file_body_at(FrameFile *file, FilePosition position, const StoredFrame *head, uint8 *bytes);

/* A frame over bytes that frame_file_body filled. */
core::Frame frame_of(const StoredFrame *head, const uint8 *bytes);

} // namespace queen

#endif
