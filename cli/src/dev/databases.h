/*
 * databases.h: the databases of queen dev.
 */
#ifndef QUEEN_CLI_DEV_DATABASES_H
#define QUEEN_CLI_DEV_DATABASES_H

#include "dev/server.h"

namespace queen::cli::dev
{

/* Creates database "app" and its extension if they are missing, updates queen wherever it is, and returns app's URL. */
std::string prepare_databases(const Server &server);

} // namespace queen::cli::dev

#endif
