/*
 * bytes.cpp: the bytes of a file or of standard input. See bytes.h.
 */
#include "input/bytes.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cstring>
#include <string_view>

#include "base/signals.h"
#include "input/words.h"

namespace queen::cli
{

namespace
{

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
	: name(path == "-" ? "standard input" : path), may_be_packed_(unpack == Unpack::yes)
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
	char byte = 0;

	may_be_packed_ = false;
	while (read_stored(&byte, 1) == 1)
	{
		packing_ = find_packing(start += byte);
		if (packing_ == nullptr || start.size() == packing_->magic.size())
			break;
	}
	first_ = start;
	/* "BZh9" may be a word; more of a magic number is a truncated file */
	if (has_ended_ && start.size() <= (is_ascii(start) ? 4 : 1))
		packing_ = nullptr;
	if (packing_ != nullptr)
	{
		packed_block_.resize(1 << 16);
		unpacked_block_.resize(1 << 18);
	}
}

Error
Bytes::damage() const
{
	return Error("could not unpack " + name + ": the " + packing_->name + " data is " +
					 (has_ended_ ? "truncated or damaged" : "damaged"),
				 "Check that the file was written or copied to its end.");
}

/* Returns true once there are unpacked bytes, or at the end. Streams follow each other, perhaps with zeros between. */
bool
Bytes::unpack_by(Moment deadline)
{
	while (unpacked_.empty())
	{
		check_for_stop();
		while (!unpacker_ && !packed_.empty() && packed_[0] == 0)
			packed_ = packed_.subspan(1);
		if (!unpacker_ && !packed_.empty())
			unpacker_ = packing_->begin();
		/* zstd fails if it is called too often in vain */
		if (unpacker_ && (!packed_.empty() || may_have_output_))
		{
			std::span<char> room = unpacked_block_;
			const Unpacker::State state = unpacker_->step(packed_, room);

			if (state == Unpacker::State::damaged)
				throw damage();
			if (state == Unpacker::State::ended)
				unpacker_.reset();
			unpacked_ = {unpacked_block_.data(), room.data()};
			may_have_output_ = !unpacked_.empty();
			continue;
		}
		if (!is_stored_ready_by(deadline))
			return false;
		packed_ = {packed_block_.data(), read_stored(packed_block_.data(), packed_block_.size())};
		if (packed_.empty() && unpacker_)
			throw damage();
		if (packed_.empty())
			break;
	}
	return true;
}

size_t
Bytes::read(char *to, size_t most)
{
	if (may_be_packed_)
		look_for_packing();
	if (packing_ == nullptr)
		return read_stored(to, most);
	unpack_by(Moment::max());

	const size_t count = unpacked_.copy(to, most);

	unpacked_.remove_prefix(count);
	return count;
}

bool
Bytes::is_stored_ready_by(Moment deadline) const
{
	return has_ended_ || !first_.empty() || wait_for(descriptor_, deadline);
}

bool
Bytes::is_ready_by(Moment deadline)
{
	return packing_ != nullptr ? unpack_by(deadline) : is_stored_ready_by(deadline);
}

int
Bytes::seekable_descriptor() const
{
	return size >= 0 && packing_ == nullptr ? descriptor_ : -1;
}

} // namespace queen::cli
