/*
 * installation.h: finds a PostgreSQL on this machine that has the extension.
 */
#ifndef QUEEN_CLI_DEV_INSTALLATION_H
#define QUEEN_CLI_DEV_INSTALLATION_H

#include "db/statement.h"
#include "dev/folder.h"

namespace queen::cli::dev
{

/*
 * The folder of its programs: bindir if that is given, else the first in PATH, else the newest in the usual places. Unless
 * data_version is empty, it must be of that major version. Throws Error.
 */
fs::path find_installation(const OptionalText &bindir, const std::string &data_version);

} // namespace queen::cli::dev

#endif
