/*
 * installation.cpp: finds a PostgreSQL that has the extension. See installation.h.
 */
#include "dev/installation.h"

#include <glob.h>
#include <sys/mman.h>

#include <set>

#include <fmt/format.h>

#include "base/error.h"
#include "base/text.h"
#include "dev/child.h"

namespace queen::cli::dev
{

namespace
{

struct Installation
{
	std::string version; /* the major one */
	bool has_extension = false;
};

std::vector<fs::path>
candidate_folders()
{
	const char *search_path = std::getenv("PATH");
	std::vector<fs::path> folders;

	for (const std::string &entry : words_in(search_path != nullptr ? search_path : "", ":"))
		if (entry.starts_with('/'))
			folders.emplace_back(entry);
	/* Debian, the RPMs of postgresql.org, a build from source */
	for (const char *pattern :
		 {"/usr/lib/postgresql/[1-9][0-9]/bin", "/usr/pgsql-[1-9][0-9]/bin", "/usr/local/pgsql/bin"})
	{
		glob_t found = {};

		if (glob(pattern, 0, nullptr, &found) == 0)
			std::reverse_copy(found.gl_pathv, found.gl_pathv + found.gl_pathc, std::back_inserter(folders));
		globfree(&found);
	}
	return folders;
}

/* Asks initdb, because some systems package pg_config with the headers. */
std::optional<Installation>
examine(const fs::path &initdb)
{
	const Descriptor output(checked(memfd_create("initdb", 0), "could not create a temporary file"));
	std::string text(16384, '\0');
	Installation found;

	if (!Child({initdb, "--show", "--pgdata=unused", "--username=postgres"}, output.get()).succeeds())
		return std::nullopt;
	text.resize(std::max<ssize_t>(pread(output.get(), text.data(), text.size(), 0), 0));

	for (const std::string &line : words_in(text, "\n"))
	{
		const std::string value = line.substr(line.find('=') + 1);

		if (line.starts_with("VERSION="))
			found.version = value.substr(0, value.find_first_not_of("0123456789"));
		else if (line.starts_with("share_path="))
			found.has_extension = access((value + "/extension/queen.control").c_str(), R_OK) == 0;
	}
	return found;
}

} // namespace

fs::path
find_installation(const OptionalText &bindir, const std::string &data_version)
{
	const std::string package = "postgresql-" + (data_version.empty() ? "VERSION" : data_version) + "-queen";
	Error error(data_version.empty() ? "found no PostgreSQL with the extension queen"
									 : "the folder has data of PostgreSQL " + data_version +
										   ", which was not found with the extension queen",
				"Install the package " + package + ", or name the folder of the server's programs with --bindir." +
					(data_version.empty() ? "" : " To start afresh, name another folder."));
	std::set<fs::path> seen;

	for (const fs::path &folder : bindir ? std::vector<fs::path>{*bindir} : candidate_folders())
	{
		std::error_code missing;
		const fs::path initdb = fs::canonical(folder / "initdb", missing);

		if (missing ? !bindir : !seen.insert(initdb).second)
			continue;

		const std::optional<Installation> found = missing ? std::nullopt : examine(initdb);

		if (found && found->has_extension && (data_version.empty() || found->version == data_version))
			return initdb.parent_path();
		error.detail += error.detail.empty() ? "" : " ";
		error.detail += found ? fmt::format("\"{}\" has PostgreSQL {}{}.", folder.native(), found->version,
											found->has_extension ? "" : " without queen")
							  : fmt::format("\"{}\" has no initdb that runs.", folder.native());
	}
	throw Error(std::move(error));
}

} // namespace queen::cli::dev
