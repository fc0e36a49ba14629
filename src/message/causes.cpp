/*
 * causes.cpp: queen.error_cause, and counting by cause. See causes.h.
 *
 * Raises. No locks. Runs in backends, also on a standby.
 */
#include "message/causes.h"

#include "server/calls/clipping.h"
#include "server/calls/json_fields.h"

namespace queen
{

namespace
{

/* Further groups are only counted, so that errors that are all different cannot fill the memory. */
constexpr int max_groups = 10000;

void
merge(CauseGroup *group, const CauseGroup &other)
{
	group->count += other.count;
	group->first_at = Min(group->first_at, other.first_at);
	group->next_run_at = Min(group->next_run_at, other.next_run_at);
	if (other.last_at >= group->last_at)
	{
		group->last_at = other.last_at;
		group->example_row = other.example_row;
		group->example_id = other.example_id;
	}
}

/* The database's own collation may know no letters beyond ASCII, or make a dotless letter of "I". */
Oid
collation_for_case(const text *part)
{
	if (std::none_of(VARDATA_ANY(part), VARDATA_ANY(part) + VARSIZE_ANY_EXHDR(part),
					 [](char byte) { return IS_HIGHBIT_SET(byte); }))
		return C_COLLATION_OID;

	const Oid unicode = GetSysCacheOid3(COLLNAMEENCNSP, Anum_pg_collation_oid, CStringGetDatum("C.utf8"),
										Int32GetDatum(GetDatabaseEncoding()), ObjectIdGetDatum(PG_CATALOG_NAMESPACE));

	return OidIsValid(unicode) ? unicode : DEFAULT_COLLATION_OID;
}

} // namespace

core::ErrorCause
cause_of_error(Datum error)
{
	core::ErrorCause cause = {};

	if (error != 0)
	{
		/* fetch and decompress only the start of a long one */
		text *start = DatumGetTextPSlice(error, 0, (int32) core::error_bytes_read);

		cause = core::error_cause({VARDATA_ANY(start), VARSIZE_ANY_EXHDR(start)});
		cause.size = (Size) clipped_length(cause.data, (int) cause.size, (int) cause.size);
		pfree(start);
	}
	if (cause.size == 0)
		cause.size = strlcpy(cause.data, "no error was reported", sizeof(cause.data));
	return cause;
}

bool
error_has_cause(Datum error, Name cause)
{
	const core::ErrorCause found = cause_of_error(error);

	return found.size == (Size) cause.size && memcmp(found.data, cause.data, found.size) == 0;
}

bool
error_contains(Datum error, const text *part)
{
	if (part == nullptr || error == 0)
		return part == nullptr;

	text *whole = DatumGetTextPP(error);
	const Datum at = DirectFunctionCall2Coll(textpos, C_COLLATION_OID, PointerGetDatum(whole), PointerGetDatum(part));

	if (PointerGetDatum(whole) != error)
		pfree(whole);
	return DatumGetInt32(at) > 0;
}

bool
error_contains_in_any_case(Datum error, const text *part)
{
	if (part == nullptr || error == 0)
		return part == nullptr;

	const Oid collation = collation_for_case(part);
	text *whole = DatumGetTextPP(error);
	const Datum within = DirectFunctionCall1Coll(lower, collation, PointerGetDatum(whole));
	text *wanted = DatumGetTextPP(DirectFunctionCall1Coll(lower, collation, PointerGetDatum(part)));
	const bool is_found = error_contains(within, wanted);

	pfree(wanted);
	pfree(DatumGetPointer(within));
	if (PointerGetDatum(whole) != error)
		pfree(whole);
	return is_found;
}

CauseGroup
single_failure(Datum error, Name type, TimestampTz at)
{
	const core::ErrorCause cause = cause_of_error(error);
	CauseGroup failure = {{}, 1, at, at == DT_NOEND ? DT_NOBEGIN : at};

	Assert(type.size <= max_type_size);
	std::copy_n(cause.data, cause.size, failure.key.cause);
	std::copy_n(type.data, type.size, failure.key.type);
	return failure;
}

void
CauseCounts::add(const CauseGroup &failure)
{
	CauseGroup *group = by_key.find(failure.key);

	if (by_key.table == nullptr)
		by_key.create("queen causes");
	if (group == nullptr && groups.count < max_groups)
		groups.append(group = by_key.enter(failure.key));
	merge(group != nullptr ? group : &others, failure);
}

const LocalArray<const CauseGroup *> &
CauseCounts::ranked(int64 max_rows)
{
	std::sort(groups.begin(), groups.end(), [](const CauseGroup *a, const CauseGroup *b) {
		return a->count != b->count ? a->count > b->count : memcmp(&a->key, &b->key, sizeof(CauseKey)) < 0;
	});
	for (int64 i = max_rows; i < groups.count; i++)
		merge(&others, *groups.items[i]);
	groups.count = (int) Min(groups.count, max_rows);
	if (others.count > 0)
		groups.append(&others);
	return groups;
}

/* queen.error_cause(error, options) returns text */
SQL_FUNCTION(queen_error_cause)
{
	check_no_options(fcinfo);
	if (PG_ARGISNULL(0))
		PG_RETURN_NULL();

	const core::ErrorCause cause = cause_of_error(PG_GETARG_DATUM(0));

	return name_datum({cause.data, (int) cause.size});
}

} // namespace queen
