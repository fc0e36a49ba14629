/*
 * segment_test.cpp: what is encoded comes out again; sizes, limits, skipping, ids.
 */
// tier: more
#include <algorithm>

#include <gtest/gtest.h>
#include <zstd.h>

#include "core/segment_format.h"
#include "support.h"

namespace queen::test
{
namespace
{

using core::Status;

void
expect_round_trip(const std::vector<OwnedFrame> &frames, int level)
{
	const Bytes blob = encode(frames, level);
	std::vector<OwnedFrame> back;

	EXPECT_EQ(decode(blob, back), Status::end);
	EXPECT_TRUE(back == frames) << frames.size() << " frames, level " << level;
}

/* The directory's entry of one block. */
core::BlockEntry
entry_of(const Bytes &blob, std::size_t block)
{
	return core::load_entry(blob.data() + core::entry_offset(block));
}

TEST(Segment, EmptyPayload)
{
	const std::vector<OwnedFrame> frames(1);

	for (int level : {0, 1, 3, 19})
		expect_round_trip(frames, level);
}

TEST(Segment, OverheadOfOneMessage)
{
	std::vector<OwnedFrame> frames(1);

	frames[0].payload = noise(100, 1);
	/* the frame itself: flags, id, one byte of length */
	EXPECT_EQ(encode(frames, 3).size(), 100u + 18 + 37);
}

TEST(Segment, HeadersAbsentEmptyAndFull)
{
	std::vector<OwnedFrame> frames(4);

	frames[1].has_headers = true;
	frames[2].has_headers = true;
	frames[2].headers = bytes("headers");
	frames[3].raw = true;
	frames[3].payload = bytes("payload");
	for (int level : {0, 3})
		expect_round_trip(frames, level);
}

TEST(Segment, HeadersThatAreNotThereAreNotStored)
{
	std::vector<OwnedFrame> frames(1), back;

	frames[0].headers = bytes("not looked at");
	EXPECT_EQ(encode(frames, 0).size(), encode({OwnedFrame{}}, 0).size());
	EXPECT_EQ(decode(encode(frames, 0), back), Status::end);
	EXPECT_TRUE(back[0].headers.empty());
}

TEST(Segment, FirstFrameAddressesTheSegment)
{
	const std::vector<OwnedFrame> owned(2);
	std::vector<core::Frame> frames = views(owned);
	const Buffer raw(core::segment_encode_raw_size(frames));
	const Buffer out(core::segment_encode_bound(frames));
	std::size_t size = 0;
	std::vector<OwnedFrame> back;

	EXPECT_FALSE(core::segment_is_addressed(encode(owned, 0)));
	frames[0].addressed = true;
	EXPECT_EQ(core::segment_encode(frames, 0, {raw.span(), {}}, out.span(), size), Status::ok);
	EXPECT_TRUE(core::segment_is_addressed({out.span().data(), core::segment_header_size}));
	EXPECT_EQ(decode({out.span().data(), size}, back), Status::end);
	EXPECT_EQ(back.size(), 2u);
	EXPECT_FALSE(core::segment_is_addressed({}));
}

TEST(Segment, EveryFrameCountAtAFewSizes)
{
	for (std::size_t count = 1; count <= core::segment_max_frames; count += count < 20 ? 1 : 49)
		for (std::size_t payload : {0u, 1u, 127u, 128u, 700u})
			expect_round_trip(batch(count, payload, count), 3);
	expect_round_trip(batch(core::segment_max_frames, 200, 1), 3);
}

TEST(Segment, EveryLevel)
{
	std::vector<OwnedFrame> frames = batch(400, 500, 5);

	frames.resize(402);
	frames[400].payload = prose(3 << 20, 6);
	frames[401].payload = bytes("last");
	for (int level = 0; level <= core::zstd_level_max; level++)
	{
		const Bytes blob = encode(frames, level);
		std::vector<OwnedFrame> back;

		EXPECT_EQ(decode(blob, back), Status::end);
		EXPECT_TRUE(back == frames);
		/* every block was compressed, the huge one too */
		const std::size_t blocks = core::load_le<std::uint16_t>(blob.data() + core::header_blocks);
		ASSERT_GT(blocks, 3u);
		for (std::size_t i = 0; i + 1 < blocks; i++)
			EXPECT_EQ(entry_of(blob, i).codec, level == 0 ? core::Codec::stored : core::Codec::zstd) << i;
		EXPECT_EQ(entry_of(blob, blocks - 1).codec, core::Codec::stored) << "too small to try";
	}
}

TEST(Segment, LevelOutOfRangeIsTheNearestEnd)
{
	const std::vector<OwnedFrame> frames = batch(50, 200, 5);

	EXPECT_TRUE(encode(frames, -5) == encode(frames, 0));
	EXPECT_TRUE(encode(frames, 100) == encode(frames, 19));
}

/* Also after a block that is much larger than an ordinary one. */
TEST(Segment, CompressorsStaySmall)
{
	std::vector<OwnedFrame> owned = batch(400, 500, 5);

	owned[0].payload = prose(3 << 20, 6);
	const std::vector<core::Frame> frames = views(owned);
	const Buffer raw(core::segment_encode_raw_size(frames)), out(core::segment_encode_bound(frames));
	for (const int level : {1, 4, 9, 19})
	{
		const OwnedCompressor compressor = own_compressor();
		std::size_t size = 0;

		ASSERT_EQ(core::segment_encode(frames, level, {raw.span(), compressor.get()}, out.span(), size), Status::ok);
		EXPECT_LE(ZSTD_sizeof_CCtx(reinterpret_cast<const ZSTD_CCtx *>(compressor.get())),
				  std::size_t{level <= 4 ? 512U : 2048U} << 10)
			<< level;
	}
}

/* Random bytes of six bits repeat nothing, so only Huffman coding shrinks them. */
TEST(Segment, SmallBatchesGetLz4)
{
	/* only zstd's Huffman coding shrinks the noise, and any codec the zeros after it */
	const auto codec_of = [](std::size_t count, std::size_t noisy, std::size_t zeros, int level) {
		std::vector<OwnedFrame> frames(count);

		for (std::size_t i = 0; i < count; i++)
		{
			frames[i].payload = noise(noisy, i);
			for (auto &byte : frames[i].payload)
				byte &= 63;
			frames[i].payload.resize(noisy + zeros);
		}
		expect_round_trip(frames, level);
		return entry_of(encode(frames, level), 0).codec;
	};

	EXPECT_EQ(codec_of(6, 100, 100, 1), core::Codec::lz4);
	EXPECT_EQ(codec_of(14, 100, 100, 1), core::Codec::lz4);
	EXPECT_EQ(codec_of(15, 100, 100, 1), core::Codec::zstd) << "no small batch";
	EXPECT_EQ(codec_of(6, 100, 100, 2), core::Codec::zstd) << "another level";
	EXPECT_EQ(codec_of(1, 900, 900, 1), core::Codec::zstd) << "a single frame";
	EXPECT_EQ(codec_of(2, 900, 0, 1), core::Codec::stored) << "it fits into the row anyway";
	EXPECT_EQ(codec_of(3, 700, 200, 1), core::Codec::zstd) << "LZ4's result would be toasted";
}

TEST(Segment, OverAMegabyte)
{
	std::vector<OwnedFrame> frames = batch(3, 100, 9);

	frames[1].payload = prose((1 << 20) + 77, 1);
	frames[2].has_headers = true;
	frames[2].headers = prose(300'000, 2);
	for (int level : {0, 1, 3, 12})
		expect_round_trip(frames, level);
}

TEST(Segment, HundredMegabytesInOneFrame)
{
	std::vector<OwnedFrame> frames(1);

	frames[0].raw = true;
	frames[0].payload = prose(100'000'000, 3);
	const Bytes blob = encode(frames, 3);
	EXPECT_LT(blob.size(), frames[0].payload.size() / 3);
	std::vector<OwnedFrame> back;
	EXPECT_EQ(decode(blob, back), Status::end);
	EXPECT_TRUE(back == frames);
}

TEST(Segment, IncompressibleIsStoredAndNeedsNoScratch)
{
	std::vector<OwnedFrame> frames(40);

	for (std::size_t i = 0; i < frames.size(); i++)
		frames[i].payload = noise(10'000, i);
	const Bytes blob = encode(frames, 3);
	core::SegmentReader reader;
	core::SegmentInfo info{};
	ASSERT_EQ(reader.open(blob, info), Status::ok);
	EXPECT_EQ(info.scratch_size, 0u);
	EXPECT_EQ(info.frame_count, 40u);
	EXPECT_EQ(info.block_count, 7u) << "six frames of 10 kB in a block";
	for (std::size_t i = 0; i < info.block_count; i++)
		EXPECT_EQ(entry_of(blob, i).codec, core::Codec::stored);

	/* no memory is needed then: views point into the blob */
	core::Frame frame{};
	ASSERT_EQ(reader.next(frame), Status::ok);
	EXPECT_GE(frame.payload.data(), blob.data());
	EXPECT_LE(frame.payload.data() + frame.payload.size(), blob.data() + blob.size());
	expect_round_trip(frames, 3);
}

TEST(Segment, BlocksAreCutAtTheTarget)
{
	std::vector<OwnedFrame> frames(10);

	/* a frame of exactly the target, then one byte more, fills a block of its own each time */
	for (std::size_t i = 0; i < frames.size(); i++)
		frames[i].payload = prose(core::block_target_raw - 20 + i % 2, i);
	EXPECT_EQ(core::frame_raw_bound(frames[0].view()), core::block_target_raw);
	core::SegmentReader reader;
	core::SegmentInfo info{};
	const Bytes blob = encode(frames, 1);
	ASSERT_EQ(reader.open(blob, info), Status::ok);
	EXPECT_EQ(info.block_count, 10u);
	EXPECT_EQ(info.scratch_size, core::block_target_raw + 1);

	/* two that fit together exactly */
	frames.assign(2, OwnedFrame{});
	frames[0].payload = noise(1000, 1);
	frames[1].payload = noise(core::block_target_raw - 1000 - 19 - 20, 2);
	ASSERT_EQ(reader.open(encode(frames, 0), info), Status::ok);
	EXPECT_EQ(info.block_count, 1u);
	frames[0].payload.push_back(0);
	ASSERT_EQ(reader.open(encode(frames, 0), info), Status::ok);
	EXPECT_EQ(info.block_count, 2u);
}

TEST(Segment, SuccessorIdsTakeNoSpace)
{
	std::vector<OwnedFrame> frames = batch(100, 10, 1), back;

	for (OwnedFrame &frame : frames)
		frame.has_headers = false, frame.headers.clear();
	const Bytes blob = encode(frames, 0);
	EXPECT_EQ(blob.size(), 37u + 16 + 100 * 12);
	EXPECT_EQ(decode(blob, back), Status::end);
	EXPECT_TRUE(back == frames);
}

TEST(Segment, SuccessorAcrossAMillisecondIsWrittenOut)
{
	const Bytes ones(core::Uuid7Source::random_bytes, 0xff);
	const std::span<const std::uint8_t, core::Uuid7Source::random_bytes> random(ones);
	core::Uuid7Source source;
	std::vector<OwnedFrame> frames(4), back;

	for (OwnedFrame &frame : frames)
		frame.message_id = source.mint(1'700'000'000'000, random);
	const Bytes blob = encode(frames, 0);
	/* frames 0 and 1 have whole ids, 2 and 3 follow */
	EXPECT_EQ(blob.size(), 37u + 2 * 18 + 2 * 2);
	EXPECT_EQ(decode(blob, back), Status::end);
	EXPECT_TRUE(back == frames);
}

TEST(Segment, SaysWhetherIdsAscend)
{
	const std::vector<OwnedFrame> ascending = batch(100, 2000, 1);
	const auto says = [](const std::vector<OwnedFrame> &frames) {
		const Bytes blob = encode(frames, 1);
		core::SegmentReader reader;
		core::SegmentInfo info;
		std::vector<OwnedFrame> back;

		EXPECT_EQ(reader.open(blob, info), Status::ok);
		EXPECT_GT(frames.size() < 2 ? 2u : info.block_count, 1u);
		EXPECT_EQ(decode(blob, back), Status::end);
		EXPECT_TRUE(back == frames);
		return info.ids_ascend;
	};

	EXPECT_TRUE(says(ascending));
	EXPECT_TRUE(says({ascending[0]}));
	/* neighbours, in one block and over the end of a block, and one twice */
	for (std::size_t i = 1; i < ascending.size(); i++)
	{
		std::vector<OwnedFrame> frames = ascending;

		std::swap(frames[i - 1].message_id, frames[i].message_id);
		EXPECT_FALSE(says(frames)) << i;
		frames[i - 1].message_id = frames[i].message_id;
		EXPECT_FALSE(says(frames)) << i;
	}
}

TEST(Segment, IdsOfNoVersionAreKept)
{
	std::vector<OwnedFrame> frames(3);

	for (std::size_t i = 0; i < frames.size(); i++)
	{
		frames[i].message_id.bytes[0] = 0xff;
		frames[i].message_id.bytes[15] = static_cast<std::uint8_t>(i);
	}
	expect_round_trip(frames, 0);
	expect_round_trip(frames, 3);
}

TEST(Segment, SameInputSameBytes)
{
	const std::vector<OwnedFrame> frames = batch(700, 300, 8);

	EXPECT_TRUE(encode(frames, 3) == encode(frames, 3));
}

TEST(SegmentLimits, CountOfFrames)
{
	std::size_t size = 77;
	std::uint8_t byte;
	const std::vector<core::Frame> frames(core::segment_max_frames + 1);

	EXPECT_EQ(core::segment_encode({}, 0, {}, {&byte, 1}, size), Status::bad_format);
	EXPECT_EQ(core::segment_encode(frames, 0, {}, {&byte, 1}, size), Status::too_large);
	EXPECT_EQ(size, 77u);
}

TEST(SegmentLimits, BytesOfAFrame)
{
	/* the sizes are checked before the bytes are looked at */
	std::uint8_t byte = 0;
	std::size_t size = 0;
	core::Frame frame{};

	frame.payload = core::ByteView(&byte, core::frame_max_payload + 1);
	EXPECT_EQ(core::segment_encode({&frame, 1}, 0, {}, {&byte, 1}, size), Status::too_large);
	frame.payload = core::ByteView(&byte, core::frame_max_payload - 5);
	frame.has_headers = true;
	frame.headers = core::ByteView(&byte, 6);
	EXPECT_EQ(core::segment_encode({&frame, 1}, 0, {}, {&byte, 1}, size), Status::too_large);
	frame.headers = core::ByteView(&byte, SIZE_MAX / 2);
	EXPECT_EQ(core::segment_encode({&frame, 1}, 0, {}, {&byte, 1}, size), Status::too_large);
	frame.headers = core::ByteView(&byte, 5);
	EXPECT_EQ(core::segment_encode({&frame, 1}, 0, {}, {&byte, 1}, size), Status::no_space)
		<< "the limit itself is fine";
	EXPECT_LE(core::frame_raw_bound(frame), core::frame_max_payload + core::frame_overhead_max);
}

TEST(SegmentLimits, BytesOfASegment)
{
	std::uint8_t byte = 0;
	std::size_t size = 0;
	std::vector<core::Frame> frames(3);

	for (core::Frame &frame : frames)
		frame.payload = core::ByteView(&byte, core::segment_max_raw / 3);
	EXPECT_EQ(core::segment_encode(frames, 0, {}, {&byte, 1}, size), Status::too_large);
	frames[2].payload = core::ByteView(&byte, core::segment_max_raw / 3 - 100);
	EXPECT_EQ(core::segment_encode(frames, 0, {}, {&byte, 1}, size), Status::no_space);
}

TEST(SegmentLimits, LargestFrame)
{
	std::vector<OwnedFrame> frames(1), back;

	frames[0].has_headers = true;
	frames[0].headers.assign(5, 'h');
	frames[0].payload.assign(core::frame_max_payload - 5, 'p');
	const Bytes blob = encode(frames, 1);
	EXPECT_LT(blob.size(), 100'000u) << "near the best ratio that zstd has";
	EXPECT_EQ(decode(blob, back), Status::end);
	EXPECT_TRUE(back == frames);
}

TEST(SegmentLimits, BuffersTooSmall)
{
	const std::vector<OwnedFrame> owned = batch(300, 400, 4);
	const std::vector<core::Frame> frames = views(owned);
	const std::size_t raw_size = core::segment_encode_raw_size(frames);
	const std::size_t bound = core::segment_encode_bound(frames);
	const Buffer raw(raw_size), out(bound);
	const OwnedCompressor compressor = own_compressor();
	std::size_t size = 77;

	EXPECT_EQ(core::segment_encode(frames, 3, {raw.span().first(raw_size - 1), compressor.get()}, out.span(), size),
			  Status::no_space);
	EXPECT_EQ(core::segment_encode(frames, 3, {raw.span(), nullptr}, out.span(), size), Status::no_space);
	EXPECT_EQ(core::segment_encode(frames, 3, {raw.span(), compressor.get()}, out.span().first(bound - 1), size),
			  Status::no_space);
	EXPECT_EQ(core::segment_encode(frames, 3, {raw.span(), compressor.get()}, {}, size), Status::no_space);
	EXPECT_EQ(size, 77u);
	EXPECT_EQ(core::segment_encode(frames, 3, {raw.span(), compressor.get()}, out.span(), size), Status::ok);
	EXPECT_EQ(core::segment_encode(frames, 0, {raw.span(), nullptr}, out.span(), size), Status::ok);
}

TEST(Segment, OneCompressorAndDecompressorForMany)
{
	const OwnedCompressor compressor = own_compressor();
	const OwnedDecompressor decompressor = own_decompressor();

	ASSERT_NE(compressor, nullptr);
	ASSERT_NE(decompressor, nullptr);
	for (std::size_t i = 0; i < 200; i++)
	{
		/* what does not compress makes zstd give up in the middle of a block: the next one must not care */
		std::vector<OwnedFrame> owned = batch(1 + i % 40, 20 + i * 37, i);
		if (i % 3 == 0)
			owned[0].payload = noise(70'000, i);
		const int level = static_cast<int>(i % 20);
		const std::vector<core::Frame> frames = views(owned);
		const Buffer raw(core::segment_encode_raw_size(frames)), out(core::segment_encode_bound(frames));
		std::size_t size = 0;
		ASSERT_EQ(core::segment_encode(frames, level, {raw.span(), compressor.get()}, out.span(), size), Status::ok);
		const core::ByteView blob = out.span().first(size);
		const Bytes fresh = encode(owned, level);
		ASSERT_TRUE(std::equal(blob.begin(), blob.end(), fresh.begin(), fresh.end())) << "as with a new one";

		core::SegmentReader reader;
		core::SegmentInfo info{};
		core::Frame frame{};
		ASSERT_EQ(reader.open(blob, info), Status::ok);
		const Buffer scratch(info.scratch_size);
		reader.set_memory(scratch.span(), decompressor.get());
		for (const OwnedFrame &expected : owned)
		{
			ASSERT_EQ(reader.next(frame), Status::ok);
			ASSERT_TRUE(own(frame) == expected);
		}
		ASSERT_EQ(reader.next(frame), Status::end);
	}
}

TEST(Segment, TextsMixWithOtherFrames)
{
	std::vector<OwnedFrame> owned = batch(200, 50, 1), back;

	for (std::size_t i = 0; i < owned.size(); i++)
	{
		owned[i].text = !owned[i].raw && i % 2 == 0;
		owned[i].text_headers = !owned[i].headers.empty() && i % 4 < 2;
	}
	for (const int level : {0, 1})
	{
		back.clear();
		ASSERT_EQ(decode(encode(owned, level), back), Status::end);
		EXPECT_TRUE(back == owned);
	}
}

TEST(Segment, WriterRefusesImpossibleTexts)
{
	const Bytes json = bytes("{}");
	const Buffer raw(100), out(200);
	std::size_t size = 0;
	const auto status = [&](const core::Frame &frame) {
		return core::segment_encode({&frame, 1}, 0, {raw.span()}, out.span(), size);
	};

	EXPECT_EQ(status({{}, false, true, json, json, false, false, true, true}), Status::ok);
	EXPECT_EQ(status({{}, true, false, {}, json, false, false, true, false}), Status::bad_format) << "raw as well";
	EXPECT_EQ(status({{}, false, false, {}, {}, false, false, true, false}), Status::bad_format) << "empty";
	EXPECT_EQ(status({{}, false, false, json, json, false, false, false, true}), Status::bad_format) << "no headers";
	EXPECT_EQ(status({{}, false, true, {}, json, false, false, false, true}), Status::bad_format) << "empty headers";
}

TEST(Segment, ErasedFrameKeepsItsPlace)
{
	const std::vector<OwnedFrame> owned = batch(3, 20, 1);
	std::vector<core::Frame> frames = views(owned);
	const Buffer raw(core::segment_encode_raw_size(frames));
	Bytes blob(core::segment_encode_bound(frames));
	std::size_t size = 0;

	EXPECT_FALSE(core::segment_has_erased(encode(owned, 0)));
	frames[1].erased = true;
	EXPECT_EQ(core::segment_encode(frames, 0, {raw.span()}, blob, size), Status::bad_format) << "it has content";
	frames[1] = core::erased_frame(frames[1].message_id);
	ASSERT_EQ(core::segment_encode(frames, 0, {raw.span()}, blob, size), Status::ok);
	blob.resize(size);
	EXPECT_TRUE(core::segment_has_erased(blob));

	core::SegmentReader reader;
	core::SegmentInfo info{};
	core::Frame frame{};
	ASSERT_EQ(reader.open(blob, info), Status::ok);
	for (const core::Frame &expected : frames)
	{
		ASSERT_EQ(reader.next(frame), Status::ok);
		EXPECT_EQ(frame.erased, expected.erased);
		EXPECT_TRUE(own(frame) == own(expected));
	}
}

} // namespace
} // namespace queen::test
