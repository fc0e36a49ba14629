/*
 * unpacker.cpp: the libraries that unpack. See unpacker.h.
 */
#include "input/unpacker.h"

#include <bzlib.h>
#include <lzma.h>
#include <zlib.h>
#include <zstd.h>
#include <zstd_errors.h>

#include <algorithm>
#include <new>
#include <string>
#include <utility>

namespace queen::cli
{

namespace
{

using namespace std::string_view_literals;

/* libbz2 and liblzma have copied the interface of zlib. */
template <typename LibraryStream>
class ZlibStyle : public Unpacker
{
  public:
	State
	step(std::span<char> &in, std::span<char> &out) final
	{
		stream_.next_in = reinterpret_cast<decltype(stream_.next_in)>(in.data());
		stream_.avail_in = static_cast<unsigned>(in.size());
		stream_.next_out = reinterpret_cast<decltype(stream_.next_out)>(out.data());
		stream_.avail_out = static_cast<unsigned>(out.size());

		const State state = run();

		in = in.last(stream_.avail_in);
		out = out.last(stream_.avail_out);
		return state;
	}

  protected:
	virtual State run() = 0;

	LibraryStream stream_ = {};
};

class Gzip : public ZlibStyle<z_stream>
{
  public:
	Gzip()
	{
		if (inflateInit2(&stream_, 16 + MAX_WBITS) != Z_OK)
			throw std::bad_alloc();
	}

	~Gzip() override
	{
		inflateEnd(&stream_);
	}

  private:
	State
	run() override
	{
		const int status = inflate(&stream_, Z_NO_FLUSH);

		if (status == Z_MEM_ERROR)
			throw std::bad_alloc();
		if (status == Z_STREAM_END)
			return State::ended;
		return status == Z_OK || status == Z_BUF_ERROR ? State::running : State::damaged;
	}
};

class Bzip2 : public ZlibStyle<bz_stream>
{
  public:
	Bzip2()
	{
		if (BZ2_bzDecompressInit(&stream_, 0, 0) != BZ_OK)
			throw std::bad_alloc();
	}

	~Bzip2() override
	{
		BZ2_bzDecompressEnd(&stream_);
	}

  private:
	State
	run() override
	{
		const int status = BZ2_bzDecompress(&stream_);

		if (status == BZ_MEM_ERROR)
			throw std::bad_alloc();
		if (status == BZ_STREAM_END)
			return State::ended;
		return status == BZ_OK ? State::running : State::damaged;
	}
};

class Xz : public ZlibStyle<lzma_stream>
{
  public:
	Xz()
	{
		if (lzma_stream_decoder(&stream_, UINT64_MAX, 0) != LZMA_OK)
			throw std::bad_alloc();
	}

	~Xz() override
	{
		lzma_end(&stream_);
	}

  private:
	State
	run() override
	{
		const lzma_ret status = lzma_code(&stream_, LZMA_RUN);

		if (status == LZMA_MEM_ERROR)
			throw std::bad_alloc();
		if (status == LZMA_STREAM_END)
			return State::ended;
		return status == LZMA_OK || status == LZMA_BUF_ERROR ? State::running : State::damaged;
	}
};

/* pzstd puts a skippable frame before each frame of data. */
constexpr std::string_view pzstd_magic = "P*M\x18\x04\0\0\0"sv;

class Zstd : public Unpacker
{
  public:
	Zstd() : context_(ZSTD_createDCtx(), ZSTD_freeDCtx)
	{
		if (!context_)
			throw std::bad_alloc();
		/* for zstd --long */
		ZSTD_DCtx_setParameter(context_.get(), ZSTD_d_windowLogMax,
							   ZSTD_dParam_getBounds(ZSTD_d_windowLogMax).upperBound);
	}

	State
	step(std::span<char> &in, std::span<char> &out) override
	{
		ZSTD_inBuffer from = {in.data(), in.size(), 0};
		ZSTD_outBuffer to = {out.data(), out.size(), 0};
		const size_t status = ZSTD_decompressStream(context_.get(), &to, &from);

		if (ZSTD_getErrorCode(status) == ZSTD_error_memory_allocation)
			throw std::bad_alloc();
		if (ZSTD_isError(status) != 0)
			return State::damaged;
		start_.append(in.data(), std::min(from.pos, pzstd_magic.size() - start_.size()));
		in = in.subspan(from.pos);
		out = out.subspan(to.pos);
		return status == 0 && std::exchange(start_, {}) != pzstd_magic ? State::ended : State::running;
	}

  private:
	std::unique_ptr<ZSTD_DCtx, size_t (*)(ZSTD_DCtx *)> context_;
	std::string start_; /* of the frame */
};

template <typename Kind>
std::unique_ptr<Unpacker>
make_unpacker()
{
	return std::make_unique<Kind>();
}

constexpr Packing packings[] = {
	{"gzip", "\x1f\x8b", make_unpacker<Gzip>},
	{"bzip2", "BZh?1AY&SY", make_unpacker<Bzip2>},
	{"bzip2", "BZh?\x17rE8P\x90", make_unpacker<Bzip2>}, /* of an empty file */
	{"xz", "\3757zXZ\0"sv, make_unpacker<Xz>},
	{"zstd", "\x28\xb5\x2f\xfd", make_unpacker<Zstd>},
	{"zstd", "?*M\x18", make_unpacker<Zstd>}, /* a skippable frame */
};

} // namespace

const Packing *
find_packing(std::string_view start)
{
	for (const Packing &packing : packings)
		if (std::equal(start.begin(), start.begin() + std::min(start.size(), packing.magic.size()),
					   packing.magic.begin(), [](char byte, char magic) { return magic == '?' || byte == magic; }))
			return &packing;
	return nullptr;
}

} // namespace queen::cli
