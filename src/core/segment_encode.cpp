/*
 * segment_encode.cpp: the writer of segments. README.md has the layout; segment.h the contract.
 */
#include "core/segment_format.h"
#include "core/uuid7.h"

#include <algorithm>
#include <lz4.h>
#include <zstd.h>

namespace queen::core
{

namespace
{

/*
 * Smaller blocks are not worth compressing. A single 200-byte JSON message shrinks by 2 % and takes 3.6 µs, a quarter
 * of its commit's cost. Several messages share their keys, so compression pays much sooner.
 */
constexpr std::size_t compress_min_single = 1024;
constexpr std::size_t compress_min_several = 256;

constexpr std::size_t
compress_min(std::size_t frames) noexcept
{
	return frames > 1 ? compress_min_several : compress_min_single;
}

/* A compressed block must save raw length / compress_min_gain bytes, or reading it costs more than it saves. */
constexpr std::size_t compress_min_gain = 16;

/*
 * Table sizes for zstd's fast strategies, 48 KB in all. The defaults are eight times larger and compress a block of
 * JSON no better (within 0.5 %). With a hundred backends they overflow the CPU cache, which halves the speed.
 */
constexpr int fast_level_max = 4;
constexpr int fast_hash_log = 13;
constexpr int fast_chain_log = 12;

/*
 * Short messages repeat their neighbours, which a table of a few KB finds as well. At the default level, that takes up to
 * 30 % less time. Records grow by 0 to 4 %, and prose by up to 10 %.
 */
constexpr std::size_t short_frame_max = 512;
constexpr int short_hash_log = 11;

/*
 * For a few short messages, zstd spends most of its time on building tables, and every consumer group builds them again.
 * LZ4 needs none. Its result must be small enough for PostgreSQL to keep it in the row, or zstd gets its turn.
 */
constexpr std::size_t small_batch_max = 3072;
constexpr std::size_t lz4_stored_max = 1900;

/* The window covers an ordinary block, so that a huge block needs no extra memory. */
constexpr int window_log = 16;
static_assert(std::size_t{1} << window_log == block_target_raw);

/* Bytes that a length takes as a varint. */
std::size_t
varint_size(std::size_t value) noexcept
{
	std::size_t size = 1;

	for (; value >= 0x80; value >>= 7)
		size++;
	return size;
}

std::uint8_t *
store_varint(std::uint8_t *to, std::size_t value) noexcept
{
	for (; value >= 0x80; value >>= 7)
		*to++ = static_cast<std::uint8_t>(value | 0x80);
	*to++ = static_cast<std::uint8_t>(value);
	return to;
}

std::uint8_t *
store_bytes(std::uint8_t *to, ByteView bytes) noexcept
{
	/* an empty view may have a null pointer, which memcpy does not allow */
	if (!bytes.empty())
		std::memcpy(to, bytes.data(), bytes.size());
	return to + bytes.size();
}

/* Write one frame; previous is the frame before it in the block, or null. Returns the end. */
std::uint8_t *
store_frame(std::uint8_t *to, const Frame &frame, const Frame *previous) noexcept
{
	const bool successor = previous != nullptr && uuid7_follows(previous->message_id, frame.message_id);
	std::uint8_t flags = 0;

	if (frame.raw)
		flags |= frame_flag_raw;
	if (frame.has_headers)
		flags |= frame_flag_headers;
	if (successor)
		flags |= frame_flag_successor;
	if (frame.erased)
		flags |= frame_flag_erased;
	if (frame.text)
		flags |= frame_flag_text;
	if (frame.text_headers)
		flags |= frame_flag_text_headers;

	*to++ = flags;
	if (!successor)
		to = store_bytes(to, ByteView(frame.message_id.bytes));
	if (frame.has_headers)
		to = store_varint(to, frame.headers.size());
	to = store_varint(to, frame.payload.size());
	if (frame.has_headers)
		to = store_bytes(to, frame.headers);
	return store_bytes(to, frame.payload);
}

/* A block's frame count and maximum raw size. */
struct Cut
{
	std::size_t frames;
	std::size_t raw_bound;
};

/*
 * How many of these frames the next block takes: as many as fit into block_target_raw, at least one. Whole ids are
 * counted, so the cut depends on sizes alone and every function here finds the same one.
 */
Cut
cut_block(const Frame *frames, std::size_t count) noexcept
{
	Cut cut{1, frame_raw_bound(*frames)};

	while (cut.frames < count)
	{
		const std::size_t more = frame_raw_bound(frames[cut.frames]);

		if (cut.raw_bound + more > block_target_raw)
			break;
		cut.raw_bound += more;
		cut.frames++;
	}
	return cut;
}

/* The sizes of a segment's blocks. */
struct Plan
{
	std::size_t blocks = 0;
	std::size_t raw_total = 0;	 /* bound of all blocks' raw bytes */
	std::size_t raw_largest = 0; /* of the largest block's */
};

Plan
plan_blocks(std::span<const Frame> frames) noexcept
{
	Plan plan;

	for (std::size_t done = 0; done < frames.size();)
	{
		const Cut cut = cut_block(frames.data() + done, frames.size() - done);

		plan.blocks++;
		plan.raw_total += cut.raw_bound;
		if (plan.raw_largest < cut.raw_bound)
			plan.raw_largest = cut.raw_bound;
		done += cut.frames;
	}
	return plan;
}

/* Is each message id above the one before? */
bool
ids_ascend(std::span<const Frame> frames) noexcept
{
	for (std::size_t i = 1; i < frames.size(); i++)
		if (!uuid7_less(frames[i - 1].message_id, frames[i].message_id))
			return false;
	return true;
}

/* Are the frames within the format's limits? */
Status
check_frames(std::span<const Frame> frames) noexcept
{
	std::size_t total = 0;

	if (frames.empty())
		return Status::bad_format;
	if (frames.size() > segment_max_frames)
		return Status::too_large;
	for (const Frame &frame : frames)
	{
		const std::size_t headers = frame.has_headers ? frame.headers.size() : 0;

		if (headers > frame_max_payload || frame.payload.size() > frame_max_payload - headers)
			return Status::too_large;
		if (frame.erased && (frame.raw || frame.has_headers || !frame.payload.empty()))
			return Status::bad_format;
		if (!text_flags_valid(frame))
			return Status::bad_format;
		total += frame_raw_bound(frame);
	}
	return total > segment_max_raw ? Status::too_large : Status::ok;
}

/* 0 is the level's default. */
int
hash_log_for(int level, const Plan &plan, std::size_t frames) noexcept
{
	if (level == zstd_level_default && plan.raw_total <= short_frame_max * frames)
		return plan.raw_largest > block_target_raw / 2 ? short_hash_log : short_hash_log - 1;
	return level <= fast_level_max ? fast_hash_log : 0;
}

/* The caller's compressor, set up for a level; null when there is none. */
ZSTD_CCtx *
set_up_compressor(Compressor *compressor, int level, int hash_log) noexcept
{
	auto *zstd = reinterpret_cast<ZSTD_CCtx *>(compressor);
	const struct
	{
		ZSTD_cParameter name;
		int value;
	} settings[] = {
		{ZSTD_c_compressionLevel, level},
		{ZSTD_c_windowLog, window_log},
		{ZSTD_c_contentSizeFlag, 0}, /* the directory has it */
		/* 0: the level's default */
		{ZSTD_c_chainLog, level <= fast_level_max ? fast_chain_log : 0},
		{ZSTD_c_hashLog, hash_log},
	};

	if (zstd == nullptr || ZSTD_isError(ZSTD_CCtx_reset(zstd, ZSTD_reset_session_and_parameters)))
		return nullptr;
	for (const auto &setting : settings)
		if (ZSTD_isError(ZSTD_CCtx_setParameter(zstd, setting.name, setting.value)))
			return nullptr;
	return zstd;
}

/*
 * Compress a block into `to`, which has room for the raw bytes. These return 0 if that saves too little, in which case the
 * library runs out of space. Other errors also return 0, since storing the block uncompressed is always safe.
 */
std::size_t
compress_zstd(ZSTD_CCtx *zstd, ByteView raw, std::uint8_t *to) noexcept
{
	const std::size_t most = raw.size() - raw.size() / compress_min_gain;
	const std::size_t length = ZSTD_compress2(zstd, to, most, raw.data(), raw.size());

	return ZSTD_isError(length) ? 0 : length;
}

std::size_t
compress_lz4(ByteView raw, std::uint8_t *to) noexcept
{
	const std::size_t most = std::min(raw.size() - raw.size() / compress_min_gain, lz4_stored_max);

	return static_cast<std::size_t>(LZ4_compress_default(reinterpret_cast<const char *>(raw.data()),
														 reinterpret_cast<char *>(to), static_cast<int>(raw.size()),
														 static_cast<int>(most)));
}

} // namespace

std::size_t
frame_raw_bound(const Frame &frame) noexcept
{
	std::size_t size = 1 + sizeof(Uuid) + varint_size(frame.payload.size()) + frame.payload.size();

	if (frame.has_headers)
		size += varint_size(frame.headers.size()) + frame.headers.size();
	return size;
}

std::size_t
segment_encode_raw_size(std::span<const Frame> frames) noexcept
{
	return plan_blocks(frames).raw_largest;
}

std::size_t
segment_encode_bound(std::span<const Frame> frames) noexcept
{
	const Plan plan = plan_blocks(frames);

	return blocks_offset(plan.blocks) + plan.raw_total;
}

Compressor *
compressor_make() noexcept
{
	return reinterpret_cast<Compressor *>(ZSTD_createCCtx());
}

void
compressor_free(Compressor *compressor) noexcept
{
	(void) ZSTD_freeCCtx(reinterpret_cast<ZSTD_CCtx *>(compressor));
}

Status
segment_encode(std::span<const Frame> frames, int level, EncodeMemory memory, ByteBuffer out,
			   std::size_t &size) noexcept
{
	const Status checked = check_frames(frames);
	if (checked != Status::ok)
		return checked;

	const Plan plan = plan_blocks(frames);
	std::size_t used = blocks_offset(plan.blocks);
	/* require the worst case, so that success does not depend on how well the data compresses */
	if (memory.raw.size() < plan.raw_largest || out.size() < used + plan.raw_total)
		return Status::no_space;

	const bool is_small_batch = level == zstd_level_default && frames.size() > 1 && plan.raw_total <= small_batch_max;
	ZSTD_CCtx *zstd = nullptr;
	std::uint8_t *const base = out.data();
	std::size_t done = 0;
	for (std::size_t block = 0; block < plan.blocks; block++)
	{
		const Cut cut = cut_block(frames.data() + done, frames.size() - done);
		std::uint8_t *end = memory.raw.data();

		for (std::size_t i = done; i < done + cut.frames; i++)
			end = store_frame(end, frames.data()[i], i > done ? frames.data() + i - 1 : nullptr);
		done += cut.frames;

		const ByteView raw(memory.raw.data(), end);
		const bool compresses = level > 0 && raw.size() >= compress_min(cut.frames);
		std::size_t stored = compresses && is_small_batch ? compress_lz4(raw, base + used) : 0;
		Codec codec = stored > 0 ? Codec::lz4 : Codec::zstd;
		if (compresses && stored == 0 && (!is_small_batch || raw.size() > lz4_stored_max))
		{
			if (zstd == nullptr)
				zstd = set_up_compressor(memory.compressor, std::min(level, zstd_level_max),
										 hash_log_for(level, plan, frames.size()));
			if (zstd == nullptr)
				return Status::no_space;
			stored = compress_zstd(zstd, raw, base + used);
		}
		if (stored == 0)
		{
			store_bytes(base + used, raw);
			stored = raw.size();
			codec = Codec::stored;
		}
		store_entry(base + entry_offset(block),
					BlockEntry{static_cast<std::uint32_t>(stored), static_cast<std::uint32_t>(raw.size()),
							   static_cast<std::uint16_t>(cut.frames), codec, segment_checksum(base + used, stored)});
		used += stored;
	}

	store_le(base, segment_magic);
	base[header_version] = segment_version;
	base[header_flags] = segment_native_flags | (ids_ascend(frames) ? std::uint8_t{0} : segment_flag_unordered) |
						 (frames.front().addressed ? segment_flag_addressed : std::uint8_t{0});
	for (const Frame &frame : frames)
		if (frame.erased)
			base[header_flags] |= segment_flag_erased;
	store_le(base + header_frames, static_cast<std::uint16_t>(frames.size()));
	store_le(base + header_blocks, static_cast<std::uint16_t>(plan.blocks));
	store_le(base + entry_offset(plan.blocks), segment_checksum(base, entry_offset(plan.blocks)));
	size = used;
	return Status::ok;
}

} // namespace queen::core
