/*
 * version_check.cpp: refusing extensions that are newer than this library. See version_check.h.
 *
 * Raises, except in the invalidation callback. Locks: pg_extension, while it is read. Runs in backends and workers.
 */
#include "version_check.h"

#include "server/catalog_version.h"

namespace queen::cluster
{

namespace
{

constinit uint64 invalidations = 1;
constinit uint64 checked_at = 0; /* the value of invalidations when the last successful check began */

} // namespace

extern "C"
{
/* Never raises. */
static void
queen_cluster_relcache_callback(Datum arg, Oid relid)
{
	invalidations++;
}
}

void
version_check_init()
{
	CacheRegisterRelcacheCallback(queen_cluster_relcache_callback, (Datum) 0);
}

void
check_version()
{
	if (checked_at != invalidations)
	{
		const uint64 seen = invalidations;

		refuse_newer_catalog();
		checked_at = seen;
	}
}

} // namespace queen::cluster
