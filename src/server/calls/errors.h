/*
 * errors.h: the extension's own SQLSTATEs and the checks of arguments that every function shares.
 *
 * Class QN is ours. Everything else uses PostgreSQL's codes. All checks raise; none takes a lock.
 */
#ifndef QUEEN_SERVER_CALLS_ERRORS_H
#define QUEEN_SERVER_CALLS_ERRORS_H

#include "server/pg.h"

namespace queen
{

inline constexpr int errcode_lease_lost = MAKE_SQLSTATE('Q', 'N', '0', '0', '1');
inline constexpr int errcode_flush_timeout = MAKE_SQLSTATE('Q', 'N', '0', '0', '2');
inline constexpr int errcode_counts_drifted = MAKE_SQLSTATE('Q', 'N', '0', '0', '3');
inline constexpr int errcode_state_drifted = MAKE_SQLSTATE('Q', 'N', '0', '0', '4');
inline constexpr int errcode_wrong_node = MAKE_SQLSTATE('Q', 'N', '0', '0', '5');
inline constexpr int errcode_unknown_on_node = MAKE_SQLSTATE('Q', 'N', '0', '0', '6');

/* The two most common errors. Their arguments are those of ereport, without the level and the code. */
#define raise_invalid(...) ereport(ERROR, errcode(ERRCODE_INVALID_PARAMETER_VALUE), __VA_ARGS__)
#define raise_wrong_state(...) ereport(ERROR, errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE), __VA_ARGS__)

/* Longest name of a queue, partition, group or key, in bytes of the server's encoding. */
inline constexpr int max_name_bytes = 255;

/* A name as a caller gave it; points into an argument's detoasted value. */
struct Name
{
	const char *data;
	int size;
};

inline Name
name_from_cstring(const char *name)
{
	return {name, (int) strlen(name)};
}

inline std::string_view
name_view(Name name)
{
	return {name.data, (Size) name.size};
}

inline bool
same_name(Name a, Name b)
{
	return a.size == b.size && memcmp(a.data, b.data, (Size) a.size) == 0;
}

/* As text, in the current memory context. */
inline Datum
name_datum(Name name)
{
	return PointerGetDatum(cstring_to_text_with_len(name.data, name.size));
}

/* Is an argument given? Until the extension is updated, a function may lack its last ones. */
inline bool
has_argument(FunctionCallInfo fcinfo, int argno)
{
	return argno < PG_NARGS() && !PG_ARGISNULL(argno);
}

/* More rows than any list has, and far from overflowing. */
constexpr int64 no_limit = PG_INT64_MAX / 4;

/* The argument max_rows of a list: at least 1 (22023), or no_limit for null. */
int64 max_rows_argument(FunctionCallInfo fcinfo, int argno);

/* Raise 22004: what ("queue", "lease", …) must not be null. */
[[noreturn]] void raise_null_argument(const char *what);

inline void
require_argument(FunctionCallInfo fcinfo, int argno, const char *what)
{
	if (PG_ARGISNULL(argno))
		raise_null_argument(what);
}

/* The elements of an array of any dimension. Those that are passed by reference point into it. */
struct ArrayElements
{
	Datum *values;
	bool *nulls;
	int count;
};

ArrayElements array_elements(ArrayType *array);

/* The same for an argument. Raises 22004 if it, or one of its elements, is null. */
std::span<Datum> elements_argument(FunctionCallInfo fcinfo, int argno, const char *what);

/*
 * Get an argument that is a name: not null (22004), not empty, without control characters (22023), and at most 255
 * bytes long (42622). Error messages call the argument what, and show its escaped value.
 */
Name name_argument(FunctionCallInfo fcinfo, int argno, const char *what);

/* The same checks for a text datum that is known not to be null. */
Name name_from_text(const text *value, const char *what);

/* A fresh, terminated copy in the current memory context. */
char *name_to_cstring(Name name);

/* An integer argument within its range, not null (22004, 22023). */
int64 count_argument(FunctionCallInfo fcinfo, int argno, const char *what, int64 least, int64 most);

/*
 * An interval in microseconds (a month counts as 30 days), within [least, most] microseconds; both are printed as
 * intervals when it is not (22023). Infinite and overflowing intervals are out of range.
 */
int64 interval_in_range(const Interval *interval, const char *what, int64 least, int64 most);

/* The same for an argument, which must not be null (22004). */
int64 interval_argument(FunctionCallInfo fcinfo, int argno, const char *what, int64 least, int64 most);

/* Microseconds as PostgreSQL prints an interval, palloc'ed. */
char *interval_text(int64 microseconds);

} // namespace queen

#endif
