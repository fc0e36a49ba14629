/*
 * segment.h: the format in which the log stores messages, and its codec.
 *
 * A segment is the blob of one row of queen.log_segments: up to 1,000 messages (frames) with consecutive offsets. The
 * frames are cut into blocks of about 64 KB, each compressed on its own (zstd or LZ4, when that pays) and checksummed (XXH3),
 * so many small frames compress together while a reader that wants the last frame decompresses one block, not all.
 * README.md has the layout byte by byte.
 *
 * The caller supplies all buffers; only zstd allocates, inside a Compressor or Decompressor. The offsets, partition and
 * time are columns of the row, not part of the blob.
 */
#ifndef QUEEN_CORE_SEGMENT_H
#define QUEEN_CORE_SEGMENT_H

#include "core/types.h"

namespace queen::core
{

/* Limits of the format. A segment holds at least one frame, however large up to frame_max_payload. */
inline constexpr std::uint32_t segment_max_frames = 1000;
inline constexpr std::size_t segment_target_raw = std::size_t{1} << 20;	 /* the writer cuts a segment here */
inline constexpr std::size_t block_target_raw = std::size_t{64} << 10;	 /* and a block here */
inline constexpr std::size_t block_max_raw = std::size_t{1} << 20;		 /* for a block of several frames */
inline constexpr std::size_t segment_max_raw = std::size_t{512} << 20;	 /* all frames, so a blob stays under 1 GB */
inline constexpr std::size_t frame_max_payload = std::size_t{256} << 20; /* payload and headers together, bytes */
inline constexpr std::size_t frame_overhead_max = 32;					 /* flags, id, lengths */
inline constexpr int zstd_level_min = 1;
inline constexpr int zstd_level_max = 19;

/* On blocks of 64 KB of JSON, level 3 takes 20 to 40 % more time and gains nothing (between 2 % less and 1 % more). */
inline constexpr int zstd_level_default = 1;

/* How many bytes segment_is_addressed and segment_has_erased need. */
inline constexpr std::size_t segment_header_size = 10;

struct Frame
{
	Uuid message_id;
	bool raw;		  /* the payload is bytes as the user gave them; otherwise JSON, as jsonb unless `text` is set */
	bool has_headers; /* an absent headers value is not an empty one */
	ByteView headers;
	ByteView payload;
	bool addressed = false;	   /* for some readers only; the first decides for all; not set by SegmentReader */
	bool erased = false;	   /* only the id is left, so that later frames keep their offsets */
	bool text = false;		   /* the payload is JSON text, which is known to convert to jsonb; never with `raw` */
	bool text_headers = false; /* the same for the headers, which are jsonb otherwise */
};

/* What takes the place of an erased message. */
constexpr Frame
erased_frame(const Uuid &message_id) noexcept
{
	return Frame{message_id, false, false, {}, {}, false, true};
}

/* An upper bound on a frame's uncompressed size. */
std::size_t frame_raw_bound(const Frame &frame) noexcept;

/*
 * Opaque zstd state, for one call or reader at a time. Reuse it: creating one costs microseconds, because zstd probes
 * the CPU's features, which traps in a virtual machine. zstd mallocs what the largest block so far has needed: up to
 * 0.3 MB at levels 1 to 4, and 1.8 MB at 19.
 */
struct Compressor;
struct Decompressor;

/* These return null if out of memory. */
Compressor *compressor_make() noexcept;
Decompressor *decompressor_make() noexcept;
void compressor_free(Compressor *compressor) noexcept;
void decompressor_free(Decompressor *decompressor) noexcept;

/* Memory for one encode call. */
struct EncodeMemory
{
	ByteBuffer raw;					  /* at least segment_encode_raw_size(frames) */
	Compressor *compressor = nullptr; /* unused when level is 0 */
};

/* Sizes of the buffers that segment_encode needs. */
std::size_t segment_encode_raw_size(std::span<const Frame> frames) noexcept;
std::size_t segment_encode_bound(std::span<const Frame> frames) noexcept; /* of out */

/*
 * Encode frames (1 … segment_max_frames) into out.
 *   level: 0 stores, zstd_level_min … zstd_level_max compresses each block and keeps the result only where that pays.
 *          Only zstd_level_default uses LZ4
 *   out:   at least segment_encode_bound(frames), even if the result is smaller
 *   size:  receives the length of the result
 * Returns ok, too_large (a frame, the count or segment_max_raw exceeded; no frame at all is bad_format) or no_space.
 */
Status segment_encode(std::span<const Frame> frames, int level, EncodeMemory memory, ByteBuffer out,
					  std::size_t &size) noexcept;

struct SegmentInfo
{
	std::uint32_t frame_count;
	std::uint32_t block_count;
	std::size_t scratch_size; /* what SegmentReader::set_memory needs for this segment; 0 when nothing is compressed */
	bool ids_ascend;		  /* the writer found the message ids strictly increasing */
};

/* Read the `addressed` flag from the first segment_header_size bytes of a blob, without validating them. */
bool segment_is_addressed(ByteView header) noexcept;

/* Likewise: is any frame erased? */
bool segment_has_erased(ByteView header) noexcept;

/*
 * Reads a blob's frames in order. A frame points into the blob or the scratch buffer, and is valid until the next call.
 * Corrupt or hostile input yields an error status, never a read outside the blob.
 */
class SegmentReader
{
  public:
	/* Check header, directory, their sum and the length. Any error makes every later call return the same status. */
	Status open(ByteView blob, SegmentInfo &info) noexcept;

	/* Supply memory for decompression. Required after open(), unless scratch_size is 0. */
	void set_memory(ByteBuffer scratch, Decompressor *decompressor) noexcept;

	/*
	 * Skip frames. Blocks that are skipped entirely are neither checked nor decompressed. If fewer than `count` frames
	 * are left, moves to the end and returns Status::end.
	 */
	Status skip(std::uint32_t count) noexcept;

	/* Read the next frame. Returns Status::end after the last. */
	Status next(Frame &frame) noexcept;

	/* The index of the frame that next() would return. */
	std::uint32_t
	position() const noexcept
	{
		return position_;
	}

  private:
	Status load_block() noexcept;
	Status fail(Status status) noexcept;

	ByteView blob_{};
	ByteBuffer scratch_{};
	Decompressor *decompressor_ = nullptr;
	std::size_t next_block_ = 0;	 /* index in the directory of the block to load next */
	std::size_t next_bytes_ = 0;	 /* offset in the blob of that block's bytes */
	ByteView block_{};				 /* what is left of the current block, decompressed */
	std::uint32_t block_frames_ = 0; /* frames left in it */
	std::uint32_t position_ = 0;
	std::uint32_t frame_count_ = 0;
	bool have_previous_ = false; /* inside a block: an id may be the previous one's successor */
	Uuid previous_id_{};
	Status status_ = Status::bad_format;
};

} // namespace queen::core

#endif
