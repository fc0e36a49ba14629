/*
 * version_check.h: the check of server/catalog_version.h, cached until a relation is invalidated.
 */
#ifndef QUEEN_CLUSTER_VERSION_CHECK_H
#define QUEEN_CLUSTER_VERSION_CHECK_H

namespace queen::cluster
{

/* Called once by _PG_init. */
void version_check_init();

/* Raise 55000 if an extension is newer than this library. Every function that SQL calls begins with this. */
void check_version();

} // namespace queen::cluster

#endif
