/*
 * catalog_version.h: the library's version, and its refusal of extensions that it cannot serve.
 *
 * An older library would ignore arguments and columns that it does not know. Both libraries link this file, and each
 * checks both extensions, because queen_cluster also calls functions of queen's library.
 *
 * Nothing is cached here. Callers remember a passed check until queen.queues is invalidated, which every update script
 * does: a change of pg_extension itself sends no invalidation.
 */
#ifndef QUEEN_SERVER_CATALOG_VERSION_H
#define QUEEN_SERVER_CATALOG_VERSION_H

#include "server/pg.h"

namespace queen
{

/* The default_version of queen.control at build time. Never raises. */
const char *library_version();

/* Is queen or queen_cluster of a later version in this database? Returns a sentence that says so, or null. */
const char *describe_newer_catalog();

constexpr const char *newer_catalog_hint =
	"Install the newer version of queen on this server. Then restart the server if the library is preloaded, or else "
	"reconnect.";

constexpr const char *older_catalog_hint = "Run ALTER EXTENSION queen UPDATE.";

/* The version of queen in this database if it is older than the library, or null. */
const char *older_catalog_version();

/* Raise 55000 if one is newer. */
void refuse_newer_catalog();

/* The same test for background workers, which then stay idle. Logs the error once instead of raising it. */
bool log_newer_catalog();

/* The same two for an older queen. Call them once its tables have proved not to fit: those of the last release do. */
void refuse_older_catalog();
bool log_older_catalog();

} // namespace queen

#endif
