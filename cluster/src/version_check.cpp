/*
 * version_check.cpp: see version_check.h.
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

/* The version of queen_cluster in this database if it is not the library's, or null. */
const char *
other_version()
{
	const Oid extension = get_extension_oid("queen_cluster", true);
	Relation extensions = table_open(ExtensionRelationId, AccessShareLock);
	const char *version = nullptr;
	bool isnull;

	if (HeapTuple tuple = get_catalog_object_by_oid(extensions, Anum_pg_extension_oid, extension))
		version = TextDatumGetCString(
			heap_getattr(tuple, Anum_pg_extension_extversion, RelationGetDescr(extensions), &isnull));
	table_close(extensions, AccessShareLock);
	return version != nullptr && strcmp(version, library_version()) != 0 ? version : nullptr;
}

void
report(int level, const char *version)
{
	ereport(level,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("extension \"queen_cluster\" has version %s, but its library needs %s", version, library_version()),
			 errhint("%s", update_hint)));
}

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
		if (const char *version = other_version())
			report(ERROR, version);
		checked_at = seen;
	}
}

bool
log_other_version()
{
	static constinit bool logged = false;

	if (log_newer_catalog())
		return true;

	const char *version = other_version();

	if (version != nullptr && !logged)
		report(LOG, version);
	logged = version != nullptr;
	return logged;
}

/* Only catalogs before 2.0 name this symbol. pg_upgrade creates their functions again, and would fail without it. */
SQL_FUNCTION(queen_cluster_is_updated)
{
	check_version();
	PG_RETURN_BOOL(true);
}

} // namespace queen::cluster
