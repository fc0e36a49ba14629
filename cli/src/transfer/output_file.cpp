/*
 * output_file.cpp: writing under another name, and renaming at the end. See output_file.h.
 */
#include "transfer/output_file.h"

#include <fcntl.h>
#include <spawn.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <csignal>
#include <cstdlib>
#include <cstring>
#include <fmt/format.h>
#include <utility>

#include "base/error.h"
#include "base/signals.h"

namespace queen::cli
{

namespace
{

constexpr struct
{
	const char *suffix;
	const char *program;
} packings[] = {{".gz", "gzip"}, {".zst", "zstd"}, {".xz", "xz"}, {".bz2", "bzip2"}};

mode_t
mode_of_new_files()
{
	const mode_t mask = umask(0);

	umask(mask);
	return 0666 & ~mask;
}

} // namespace

OutputFile::OutputFile(std::string name) : name_(std::move(name))
{
	try
	{
		open();
		begin_packing();
	}
	catch (...)
	{
		discard();
		throw;
	}
}

OutputFile::~OutputFile()
{
	discard();
}

void
OutputFile::open()
{
	struct stat old = {};
	const bool exists = stat(name_.c_str(), &old) == 0;

	if (exists && !S_ISREG(old.st_mode))
	{
		file_.reset(::open(name_.c_str(), O_WRONLY | O_CLOEXEC));
		if (file_.get() < 0)
			fail("open", errno);
		return;
	}
	/* a rename would replace a file that its owner has protected */
	if (exists && access(name_.c_str(), W_OK) != 0)
		fail("open", errno);

	target_ = exists ? std::filesystem::canonical(name_) : std::filesystem::absolute(name_);

	std::string temporary = target_.parent_path() / ".queen-export-XXXXXX";

	file_.reset(mkostemp(temporary.data(), O_CLOEXEC));
	if (file_.get() < 0)
		fail("create", errno);
	temporary_ = temporary;
	/* not all file systems have modes */
	fchmod(file_.get(), exists ? old.st_mode & 0777 : mode_of_new_files());
}

void
OutputFile::begin_packing()
{
	const auto packing = std::ranges::find_if(packings, [&](const auto &one) { return name_.ends_with(one.suffix); });
	posix_spawn_file_actions_t actions;
	int ends[2];

	if (packing == std::end(packings))
		return;
	checked(pipe2(ends, O_CLOEXEC), "could not create a pipe");
	pipe_.reset(ends[1]);

	const Descriptor reader(ends[0]);
	const char *const words[] = {packing->program, "-c", nullptr};

	posix_spawn_file_actions_init(&actions);
	posix_spawn_file_actions_adddup2(&actions, reader.get(), STDIN_FILENO);
	posix_spawn_file_actions_adddup2(&actions, file_.get(), STDOUT_FILENO);
	const int error = posix_spawnp(&packer_, packing->program, &actions, nullptr, const_cast<char **>(words), environ);

	posix_spawn_file_actions_destroy(&actions);
	if (error != 0)
		throw Error(fmt::format("could not start {}: {}", packing->program, std::strerror(error)),
					"Install it, or choose another ending for the file.");
}

/* Waits for the packer, if there is one. Returns false if it has failed. */
bool
OutputFile::end_packing()
{
	const pid_t packer = std::exchange(packer_, 0);
	int status = 0;

	pipe_.reset();
	return packer == 0 || (TEMP_FAILURE_RETRY(waitpid(packer, &status, 0)) == packer && status == 0);
}

void
OutputFile::write(std::string_view bytes)
{
	while (!bytes.empty())
	{
		const ssize_t written = ::write((packer_ != 0 ? pipe_ : file_).get(), bytes.data(), bytes.size());

		check_for_stop();
		if (written >= 0)
			bytes.remove_prefix(written);
		else if (errno != EINTR)
			fail("write", errno);
	}
}

void
OutputFile::finish()
{
	if (!end_packing())
		fail("write", EPIPE);
	if (temporary_.empty())
		return;
	/* some file systems report a full disk only now */
	if (fsync(file_.get()) != 0)
		fail("write", errno);
	if (rename(temporary_.c_str(), target_.c_str()) != 0)
		fail("create", errno);
	temporary_.clear();

	/* the queue may be dropped next, so the name must survive a crash, too */
	fsync(Descriptor(::open(target_.parent_path().c_str(), O_RDONLY | O_CLOEXEC)).get());
}

void
OutputFile::discard()
{
	/* it might wait for a reader for ever, or give the fragment a valid end */
	if (packer_ != 0)
		kill(packer_, SIGKILL);
	end_packing();
	if (!temporary_.empty())
		unlink(temporary_.c_str());
}

void
OutputFile::fail(const char *action, int error) const
{
	const char *cause = error == EPIPE ? "the program that reads or packs it has failed" : std::strerror(error);

	throw Error(fmt::format("could not {} file \"{}\": {}", action, name_, cause));
}

} // namespace queen::cli
