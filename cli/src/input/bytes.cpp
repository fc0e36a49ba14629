/*
 * bytes.cpp: the bytes of a file or of standard input. See bytes.h.
 */
#include "input/bytes.h"

#include <archive.h>
#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zlib.h>

#include <algorithm>
#include <cstring>
#include <string_view>

#include "base/error.h"
#include "base/signals.h"

namespace queen::cli
{

namespace
{

using namespace std::string_view_literals;

struct Packing
{
	const char *name;
	std::string_view magic; /* "?" is any byte */
	int (*enable)(archive *);
};

constexpr Packing packings[] = {
	{"gzip", "\x1f\x8b", nullptr}, /* by zlib, because libarchive ignores its checksum */
	{"bzip2", "BZh?1AY&SY", archive_read_support_filter_bzip2},
	{"bzip2", "BZh?\x17rE8P\x90", archive_read_support_filter_bzip2}, /* of an empty file */
	{"xz", "\3757zXZ\0"sv, archive_read_support_filter_xz},
	{"zstd", "\x28\xb5\x2f\xfd", archive_read_support_filter_zstd},
};

/* As far as both go. */
bool
agrees(std::string_view magic, std::string_view start)
{
	for (size_t i = 0; i < std::min(magic.size(), start.size()); i++)
		if (magic[i] != '?' && magic[i] != start[i])
			return false;
	return true;
}

bool
wait_for(int descriptor, Moment deadline)
{
	for (;;)
	{
		pollfd ready[] = {{descriptor, POLLIN, 0}, {stop_descriptor(), POLLIN, 0}};
		const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - Moment::clock::now()).count();

		poll(ready, std::size(ready), static_cast<int>(std::clamp<std::int64_t>(left, 0, INT32_MAX)));
		check_for_stop();
		if (ready[0].revents != 0 || left <= 0)
			return ready[0].revents != 0;
	}
}

} // namespace

Bytes::Bytes(const std::string &path, Unpack unpack)
	: name(path == "-" ? "standard input" : path), may_be_packed_(unpack == Unpack::yes),
	  archive_(nullptr, archive_read_free)
{
	struct stat status = {};

	if (path != "-")
		descriptor_ = open(path.c_str(), O_RDONLY | O_CLOEXEC);
	if (descriptor_ < 0 || fstat(descriptor_, &status) != 0)
	{
		const std::string why = std::strerror(errno);

		check_for_stop();
		throw Error("could not open file \"" + path + "\": " + why);
	}
	if (S_ISREG(status.st_mode))
		size = status.st_size;
	/* so that the writer can go on while the server has a batch */
	else if (S_ISFIFO(status.st_mode))
		fcntl(descriptor_, F_SETPIPE_SZ, 1 << 20);
}

Bytes::~Bytes()
{
	if (descriptor_ > 0)
		close(descriptor_);
}

size_t
Bytes::read_stored(char *to, size_t most)
{
	if (!first_.empty())
	{
		const size_t count = first_.copy(to, most);

		first_.erase(0, count);
		return count;
	}
	while (!has_ended_)
	{
		wait_for(descriptor_, Moment::max());

		const ssize_t count = ::read(descriptor_, to, most);

		if (count < 0 && errno != EINTR && errno != EAGAIN)
			throw Error("could not read " + name + ": " + std::strerror(errno));
		has_ended_ = count == 0;
		if (count > 0)
		{
			position += count;
			return static_cast<size_t>(count);
		}
	}
	return 0;
}

/* Reads no more than it needs to tell, because a pipe's second line may be long in coming. */
void
Bytes::look_for_packing()
{
	std::string start;
	const Packing *found = nullptr;

	may_be_packed_ = false;
	do
	{
		char byte = 0;

		if (read_stored(&byte, 1) == 0)
		{
			found = std::end(packings);
			break;
		}
		start += byte;
		found = std::find_if(std::begin(packings), std::end(packings),
							 [&](const Packing &packing) { return agrees(packing.magic, start); });
	} while (found != std::end(packings) && start.size() < found->magic.size());
	first_ = start;
	if (found == std::end(packings))
		return;

	const auto read_block = [](archive *, void *data, const void **block) -> la_ssize_t {
		auto &self = *static_cast<Bytes *>(data);

		*block = self.block_.data();
		try
		{
			return static_cast<la_ssize_t>(self.read_stored(self.block_.data(), self.block_.size()));
		}
		catch (const std::exception &)
		{
			self.failure_ = std::current_exception();
			return -1;
		}
	};
	archive_entry *entry = nullptr;

	packing_ = found->name;
	block_.resize(1 << 16);
	if (found->enable == nullptr)
	{
		gzip_.reset(new z_stream(), [](z_stream *stream) {
			inflateEnd(stream);
			delete stream;
		});
		if (inflateInit2(gzip_.get(), 16 + MAX_WBITS) != Z_OK)
			throw std::bad_alloc();
		return;
	}
	archive_.reset(archive_read_new());
	found->enable(archive_.get());
	archive_read_support_format_raw(archive_.get());
	archive_read_support_format_empty(archive_.get());
	if (archive_read_open(archive_.get(), this, nullptr, read_block, nullptr) != ARCHIVE_OK ||
		archive_filter_count(archive_.get()) < 2)
		throw_damaged(archive_error_string(archive_.get()));

	const int status = archive_read_next_header(archive_.get(), &entry);

	if (status == ARCHIVE_EOF)
	{
		archive_.reset();
		has_ended_ = true;
	}
	else if (status != ARCHIVE_OK)
		throw_damaged(archive_error_string(archive_.get()));
}

void
Bytes::throw_damaged(const char *why)
{
	if (failure_)
		std::rethrow_exception(failure_);

	Error error("could not unpack " + name + ": the " + packing_ + " data is " +
					(has_ended_ ? "truncated or damaged" : "damaged"),
				"Check that the file was written or copied to its end.");

	if (why != nullptr)
		error.detail = why;
	throw Error(std::move(error));
}

/* Joined files follow each other, perhaps with zeros between them. */
size_t
Bytes::read_gzip(char *to, size_t most)
{
	z_stream &stream = *gzip_;

	stream.next_out = reinterpret_cast<Bytef *>(to);
	stream.avail_out = static_cast<uInt>(most);
	while (stream.avail_out == most)
	{
		if (stream.avail_in == 0)
		{
			stream.next_in = reinterpret_cast<Bytef *>(block_.data());
			stream.avail_in = static_cast<uInt>(read_stored(block_.data(), block_.size()));
		}
		if (stream.avail_in == 0 && stream.total_in == 0)
			break;
		if (stream.total_in == 0 && *stream.next_in == 0)
		{
			stream.next_in++;
			stream.avail_in--;
			continue;
		}

		const int status = inflate(&stream, Z_NO_FLUSH);

		if (status == Z_STREAM_END)
			inflateReset(&stream);
		else if (status != Z_OK)
			throw_damaged(stream.msg);
	}
	return most - stream.avail_out;
}

size_t
Bytes::read(char *to, size_t most)
{
	if (may_be_packed_)
		look_for_packing();
	if (!archive_ && !gzip_)
		return read_stored(to, most);
	check_for_stop();
	if (gzip_)
		return read_gzip(to, most);

	const la_ssize_t count = archive_read_data(archive_.get(), to, most);

	if (count < 0)
		throw_damaged(archive_error_string(archive_.get()));
	return static_cast<size_t>(count);
}

bool
Bytes::is_ready_by(Moment deadline)
{
	return archive_ || gzip_ || has_ended_ || !first_.empty() || wait_for(descriptor_, deadline);
}

} // namespace queen::cli
