/*
 * folder.cpp: the folder of queen dev. See folder.h.
 */
#include "dev/folder.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>

#include <cstring>
#include <fstream>

#include <fmt/format.h>

#include "base/signals.h"
#include "output/terminal.h"

namespace queen::cli::dev
{

namespace
{

/* The first file of a folder. It stays, and marks the folder as ours. */
constexpr const char *lock_file = "queen-dev.lock";

/* PostgreSQL silently cuts paths at 1024 bytes, and needs room for its own names. */
constexpr size_t longest_path = 900;

constexpr const char *other_folder_hint = "Name a new or empty folder of your own: queen dev FOLDER.";

int
checked_on(const fs::path &path, const char *action, int result)
{
	if (result < 0)
		throw Error(fmt::format("could not {} \"{}\": {}", action, path.native(), std::strerror(errno)));
	return result;
}

fs::path
create_folder(const std::string &name)
{
	std::error_code error;
	fs::path path = fs::absolute(name, error);

	if (!error)
		path = fs::weakly_canonical(path, error);
	/* the path is one of the lines of postmaster.pid */
	if (path.native().size() > longest_path || path.native().find_first_of("\r\n") != std::string::npos)
		throw Error(fmt::format("PostgreSQL cannot use folder \"{}\"", path.native()),
					fmt::format("Its path may have up to {} bytes, and no line break.", longest_path));
	if (!error)
		fs::create_directories(path, error);
	if (error)
		throw Error(fmt::format("could not create folder \"{}\": {}", name, error.message()), other_folder_hint);
	return path;
}

bool
has_foreign_files(const fs::path &path)
{
	/* in this order, because another process may be filling it just now */
	return std::any_of(fs::directory_iterator(path), {},
					   [](const fs::path &file) { return file.filename() != "lost+found"; }) &&
		   !fs::exists(path / lock_file);
}

bool
try_lock(const fs::path &path, const Descriptor &descriptor)
{
	const int result = flock(descriptor.get(), LOCK_EX | LOCK_NB);

	return (result == 0 || errno != EWOULDBLOCK) && checked_on(path, "lock", result) == 0;
}

} // namespace

std::vector<std::string>
lines_of(const fs::path &file)
{
	std::ifstream stream(file);
	std::vector<std::string> lines;

	for (std::string line; std::getline(stream, line);)
		lines.push_back(line);
	return lines;
}

std::string
first_line_of(const fs::path &file)
{
	const std::vector<std::string> lines = lines_of(file);

	return lines.empty() ? "" : lines[0];
}

Folder::Folder(const std::string &name)
	: path(create_folder(name)), descriptor_(checked_on(path, "open", open(path.c_str(), O_RDONLY | O_DIRECTORY)))
{
	struct stat status = {};

	checked_on(path, "examine", fstat(descriptor(), &status));
	if (status.st_uid != geteuid())
		throw Error(fmt::format("folder \"{}\" belongs to another user", path.native()), other_folder_hint);
	if (has_foreign_files(path))
		throw Error(fmt::format("folder \"{}\" is not empty, and was not created by queen dev", path.native()),
					other_folder_hint);
	checked_on(path, "restrict access to", fchmod(descriptor(), S_IRWXU));
	lock_.reset(checked_on(path, "write to", openat(descriptor(), lock_file, O_RDWR | O_CREAT, 0600)));
	if (!try_lock(path, lock_))
		throw Error(fmt::format("queen dev is already running in \"{}\"", path.native()),
					"Its URL is in the file \"url\" there. For a second server, name another folder.");
	fs::remove(path / "url");
	if (!try_lock(path, descriptor_))
		note("queen: waiting for the previous server to stop");
	while (!try_lock(path, descriptor_))
		if (!sleep_unless_stopped(Milliseconds(50)))
			throw Interrupted();
	if (!fs::exists(path / ".gitignore"))
		write(".gitignore", "*");
}

void
Folder::write(const char *file, const std::string &line) const
{
	const fs::path draft = (path / file) += ".new";
	const Descriptor out(checked_on(draft, "create", open(draft.c_str(), O_WRONLY | O_CREAT | O_TRUNC, 0600)));

	checked_on(draft, "write", dprintf(out.get(), "%s\n", line.c_str()));
	checked_on(draft, "write", fsync(out.get()));
	fs::rename(draft, path / file);
	checked_on(path, "write", fsync(descriptor()));
}

} // namespace queen::cli::dev
