/*
 * catalog_version.cpp: comparing pg_extension with the library's version. See catalog_version.h.
 *
 * Raises. Locks: pg_extension, while it is read. Runs in backends and workers, also on a standby.
 */
#include "server/catalog_version.h"

#ifndef QUEEN_VERSION
#error "the Makefile must define QUEEN_VERSION for this file"
#endif

namespace queen
{

namespace
{

/* An extension's version in this database, or null if it is not installed. */
const char *
installed_version(const char *extension)
{
	Relation extensions = table_open(ExtensionRelationId, AccessShareLock);
	const char *version = nullptr;
	SysScanDesc scan;
	ScanKeyData key;
	HeapTuple tuple;

	ScanKeyInit(&key, Anum_pg_extension_extname, BTEqualStrategyNumber, F_NAMEEQ, CStringGetDatum(extension));
	scan = systable_beginscan(extensions, ExtensionNameIndexId, true, nullptr, 1, &key);
	tuple = systable_getnext(scan);
	if (HeapTupleIsValid(tuple))
	{
		bool isnull;
		const Datum value = heap_getattr(tuple, Anum_pg_extension_extversion, RelationGetDescr(extensions), &isnull);

		if (!isnull)
			version = TextDatumGetCString(value);
	}
	systable_endscan(scan);
	table_close(extensions, AccessShareLock);
	return version;
}

/* Consume one of a version's numbers. After the last, or at a suffix such as "beta1", all are 0. */
unsigned long
next_number(const char **version)
{
	char *end;
	const unsigned long number = strtoul(*version, &end, 10);

	*version = *end == '.' ? end + 1 : "";
	return number;
}

bool
is_later(const char *version, const char *other)
{
	while (*version != '\0')
	{
		const unsigned long number = next_number(&version);
		const unsigned long other_number = next_number(&other);

		if (number != other_number)
			return number > other_number;
	}
	return false;
}

struct NewerCatalog
{
	const char *extension; /* null: there is none */
	const char *version;
};

NewerCatalog
find_newer_catalog()
{
	for (const char *extension : {"queen", "queen_cluster"})
	{
		const char *version = installed_version(extension);

		if (version != nullptr && is_later(version, library_version()))
			return {extension, version};
	}
	return {};
}

void
report(int level, NewerCatalog newer)
{
	ereport(level, (errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
					errmsg("extension \"%s\" has version %s, but the loaded library has the older version %s",
						   newer.extension, newer.version, library_version()),
					errhint("%s", newer_catalog_hint)));
}

void
report_older(int level, const char *version)
{
	ereport(level,
			(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
			 errmsg("extension \"queen\" has version %s, whose tables the loaded library of version %s cannot use",
					version, library_version()),
			 errhint("%s", older_catalog_hint)));
}

} // namespace

const char *
library_version()
{
	return CppAsString2(QUEEN_VERSION);
}

const char *
describe_newer_catalog()
{
	const NewerCatalog newer = find_newer_catalog();

	if (newer.extension == nullptr)
		return nullptr;
	return psprintf("Extension %s has version %s in this database. Calls fail, and workers are idle.", newer.extension,
					newer.version);
}

const char *
older_catalog_version()
{
	const char *version = installed_version("queen");

	return version != nullptr && is_later(library_version(), version) ? version : nullptr;
}

void
refuse_newer_catalog()
{
	const NewerCatalog newer = find_newer_catalog();

	if (newer.extension != nullptr)
		report(ERROR, newer);
}

bool
log_newer_catalog()
{
	static constinit bool logged = false;
	const NewerCatalog newer = find_newer_catalog();

	if (newer.extension != nullptr && !logged)
		report(LOG, newer);
	logged = newer.extension != nullptr;
	return logged;
}

void
refuse_older_catalog()
{
	if (const char *version = older_catalog_version())
		report_older(ERROR, version);
}

bool
log_older_catalog()
{
	static constinit bool logged = false;
	const char *version = older_catalog_version();

	if (version != nullptr && !logged)
		report_older(LOG, version);
	logged = version != nullptr;
	return logged;
}

} // namespace queen
