/*
 * output_file.cpp: writing under another name, and renaming at the end. See output_file.h.
 */
#include "transfer/output_file.h"

#include <archive.h>
#include <archive_entry.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cstdlib>
#include <cstring>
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
	const char *filter;
} packings[] = {{".gz", "gzip"}, {".zst", "zstd"}, {".xz", "xz"}, {".bz2", "bzip2"}};

std::string
directory_of(const std::string &path)
{
	return path.substr(0, path.rfind('/') + 1);
}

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
		descriptor_ = ::open(name_.c_str(), O_WRONLY | O_CLOEXEC);
		if (descriptor_ < 0)
			fail("open", errno);
		return;
	}
	/* a rename would replace a file that its owner has protected */
	if (exists && access(name_.c_str(), W_OK) != 0)
		fail("open", errno);

	const std::unique_ptr<char, void (*)(void *)> resolved(realpath(name_.c_str(), nullptr), std::free);

	target_ = resolved ? resolved.get() : name_;

	std::string temporary = directory_of(target_) + ".queen-export-XXXXXX";

	descriptor_ = mkostemp(temporary.data(), O_CLOEXEC);
	if (descriptor_ < 0)
		fail("create", errno);
	temporary_ = temporary;
	/* not all file systems have modes */
	fchmod(descriptor_, exists ? old.st_mode & 0777 : mode_of_new_files());
}

void
OutputFile::begin_packing()
{
	for (const auto &packing : packings)
		if (name_.ends_with(packing.suffix))
		{
			const std::unique_ptr<archive_entry, void (*)(archive_entry *)> entry(archive_entry_new(),
																				  archive_entry_free);

			archive_ = archive_write_new();
			archive_entry_set_filetype(entry.get(), AE_IFREG);
			if (archive_write_add_filter_by_name(archive_, packing.filter) < ARCHIVE_WARN ||
				archive_write_set_format_raw(archive_) != ARCHIVE_OK ||
				archive_write_set_bytes_in_last_block(archive_, 1) != ARCHIVE_OK ||
				archive_write_open_fd(archive_, descriptor_) != ARCHIVE_OK ||
				archive_write_header(archive_, entry.get()) != ARCHIVE_OK)
				fail("pack", archive_errno(archive_));
		}
}

void
OutputFile::write(std::string_view bytes)
{
	while (!bytes.empty())
	{
		const ssize_t written = archive_ != nullptr ? archive_write_data(archive_, bytes.data(), bytes.size())
													: ::write(descriptor_, bytes.data(), bytes.size());

		if (written >= 0)
			bytes.remove_prefix(written);
		else if (archive_ != nullptr || errno != EINTR)
			fail("write", archive_ != nullptr ? archive_errno(archive_) : errno);
		check_for_stop();
	}
}

void
OutputFile::finish()
{
	if (archive_ != nullptr && archive_write_close(archive_) != ARCHIVE_OK)
		fail("write", archive_errno(archive_));
	/* some file systems report a full disk only now */
	if ((!temporary_.empty() && fsync(descriptor_) != 0) || close(std::exchange(descriptor_, -1)) != 0)
		fail("write", errno);
	if (temporary_.empty())
		return;
	if (rename(temporary_.c_str(), target_.c_str()) != 0)
		fail("create", errno);
	temporary_.clear();

	/* the queue may be dropped next, so the name must survive a crash, too */
	const int directory = ::open((directory_of(target_) + ".").c_str(), O_RDONLY | O_CLOEXEC);

	if (directory >= 0)
	{
		fsync(directory);
		close(directory);
	}
}

void
OutputFile::discard()
{
	if (archive_ != nullptr)
		archive_write_free(archive_);
	if (descriptor_ >= 0)
		close(descriptor_);
	if (!temporary_.empty())
		unlink(temporary_.c_str());
}

void
OutputFile::fail(const char *action, int error) const
{
	throw Error(std::string("could not ") + action + " file \"" + name_ +
				"\": " + std::strerror(error > 0 ? error : EIO));
}

} // namespace queen::cli
