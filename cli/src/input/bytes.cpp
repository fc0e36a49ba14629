/*
 * bytes.cpp: the bytes of a file or of standard input. See bytes.h.
 *
 * libarchive could unpack them, but it ignores gzip's checksum, and takes a damaged second bzip2 stream for the end.
 */
#include "input/bytes.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <poll.h>
#include <spawn.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <cstring>
#include <utility>

#include "base/signals.h"
#include "base/text.h"

namespace queen::cli
{

namespace
{

using namespace std::string_view_literals;

/* With this much room, the writer can go on while the server has a batch. */
constexpr int pipe_size = 1 << 20;

constexpr std::pair<std::string_view, const char *> unpackers[] = {
	{"\x1f\x8b", "gzip"},	{"BZh?1AY&SY", "bzip2"},	  {"BZh?\x17rE8P\x90", "bzip2"}, /* an empty file */
	{"\3757zXZ\0"sv, "xz"}, {"\x28\xb5\x2f\xfd", "zstd"}, {"?*M\x18", "zstd"}, /* a skippable frame, as pzstd writes */
};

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
	: name(path == "-" ? "standard input" : path), descriptors_{path == "-" ? STDIN_FILENO
																			: open(path.c_str(), O_RDONLY | O_CLOEXEC)},
	  may_be_packed_(unpack == Unpack::yes)
{
	struct stat status = {};

	if (descriptors_[0] < 0 || fstat(descriptors_[0], &status) != 0)
	{
		const std::string why = std::strerror(errno);

		check_for_stop();
		throw Error("could not open file \"" + path + "\": " + why);
	}
	if (S_ISREG(status.st_mode))
		size = status.st_size;
	else if (S_ISFIFO(status.st_mode))
		fcntl(descriptors_[0], F_SETPIPE_SZ, pipe_size);
}

Bytes::~Bytes()
{
	for (const Program &program : programs_)
	{
		kill(program.pid, SIGKILL);
		waitpid(program.pid, nullptr, 0);
		close(program.complaints);
	}
	for (const int descriptor : descriptors_)
		if (descriptor != STDIN_FILENO)
			close(descriptor);
}

bool
Bytes::is_ready_by(Moment deadline) const
{
	return has_ended_ || !ahead.empty() || wait_for(descriptors_.back(), deadline);
}

size_t
Bytes::read_descriptor(char *to, size_t most)
{
	while (!has_ended_)
	{
		wait_for(descriptors_.back(), Moment::max());

		const ssize_t count = ::read(descriptors_.back(), to, most);

		if (count < 0 && errno != EINTR && errno != EAGAIN)
			throw Error("could not read " + name + ": " + std::strerror(errno));
		has_ended_ = count == 0;
		if (count > 0)
		{
			position = size >= 0 ? lseek(descriptors_[0], 0, SEEK_CUR) : position + count;
			return static_cast<size_t>(count);
		}
	}
	await_programs();
	return 0;
}

/* Reads no more than it must, because a pipe's second line may be long in coming. */
bool
Bytes::starts_with(std::string_view magic)
{
	unpack();
	for (size_t at = 0; at < magic.size(); at++)
	{
		if (char byte = 0; at == ahead.size() && read_descriptor(&byte, 1) == 1)
			ahead += byte;
		if (at == ahead.size() || (magic[at] != '?' && ahead[at] != magic[at]))
			return false;
	}
	return true;
}

void
Bytes::unpack()
{
	if (!std::exchange(may_be_packed_, false))
		return;
	for (const auto &[magic, program] : unpackers)
		if (starts_with(magic))
			return pipe_through({program, "-dc", program == "zstd"sv ? "--long=31" : "-"}, program);
}

/* The program's output, after the prefix, takes the place of the input. */
void
Bytes::spawn(const std::vector<std::string> &command, const std::string &package, std::string_view prefix)
{
	Program program = {command[0], 0, memfd_create("stderr", MFD_CLOEXEC)};
	std::vector<char *> arguments;
	posix_spawn_file_actions_t actions;
	int output[2];

	if (program.complaints < 0 || pipe2(output, O_CLOEXEC) != 0 || write(output[1], prefix.data(), prefix.size()) < 0)
		throw Error(std::string("could not create a pipe: ") + std::strerror(errno));
	fcntl(output[0], F_SETPIPE_SZ, pipe_size);
	for (const std::string &argument : command)
		arguments.push_back(const_cast<char *>(argument.c_str()));
	arguments.push_back(nullptr);
	posix_spawn_file_actions_init(&actions);
	posix_spawn_file_actions_adddup2(&actions, descriptors_.back(), STDIN_FILENO);
	posix_spawn_file_actions_adddup2(&actions, output[1], STDOUT_FILENO);
	posix_spawn_file_actions_adddup2(&actions, program.complaints, STDERR_FILENO);

	const int failure = posix_spawnp(&program.pid, arguments[0], &actions, nullptr, arguments.data(), environ);

	posix_spawn_file_actions_destroy(&actions);
	close(output[1]);
	descriptors_.push_back(output[0]);
	if (failure != 0)
		throw Error(fmt::format("could not run \"{}\" to read {}: {}", program.name, name, std::strerror(failure)),
					"Install " + package + ".");
	programs_.push_back(program);
	has_ended_ = false;
}

void
Bytes::pipe_through(const std::vector<std::string> &command, const std::string &package)
{
	/* a pipe cannot be rewound, so cat joins the first bytes with the rest */
	spawn({"cat"}, "coreutils", std::exchange(ahead, {}));
	spawn(command, package, "");
}

/* The last comes first, because after its failure the others may never end. bzip2 only warns of a damaged stream. */
void
Bytes::await_programs()
{
	while (!programs_.empty())
	{
		const Program program = programs_.back();
		char text[1000];
		int status = 0;

		while (waitpid(program.pid, &status, 0) < 0 && errno == EINTR)
			check_for_stop();
		programs_.pop_back();

		const size_t length = std::max<ssize_t>(pread(program.complaints, text, sizeof(text), 0), 0);

		close(program.complaints);
		check_for_stop();
		if (status == 0 && (length == 0 || program.name != "bzip2"))
			continue;

		Error error(fmt::format("could not read {}: {} has {}", name, program.name,
								WIFSIGNALED(status) ? "been killed" : "failed"),
					"The file may be truncated or damaged. Check that it was written or copied to its end.");

		error.detail = error_headline(without_blanks({text, length}));
		throw Error(error);
	}
}

size_t
Bytes::read(char *to, size_t most)
{
	unpack();
	if (ahead.empty())
		return read_descriptor(to, most);

	const size_t count = ahead.copy(to, most);

	ahead.erase(0, count);
	return count;
}

} // namespace queen::cli
