/*
 * paging.cpp: the bounds and positions of listing functions. See paging.h.
 *
 * Raises. No locks. Runs in backends.
 */
#include "message/paging.h"

#include "server/calls/clipping.h"
#include "server/calls/errors.h"
#include "server/calls/json.h"

namespace queen
{

ListPage
page_of(int64 max_rows)
{
	constexpr int64 examined_per_page = 2000000;

	return {max_rows, max_rows == no_limit ? no_limit : examined_per_page, 0, 0};
}

ListPage
page_arguments(FunctionCallInfo fcinfo, int max_rows_argno, int max_examined_argno)
{
	ListPage page = page_of(max_rows_argument(fcinfo, max_rows_argno));

	if (!PG_ARGISNULL(max_examined_argno))
		page.max_examined = count_argument(fcinfo, max_examined_argno, "max_examined", 1, PG_INT32_MAX);
	return page;
}

Datum
page_stop_early(FunctionCallInfo fcinfo, const ListPage *page, const char *resume_after, const char *passed_as)
{
	const ReturnSetInfo *set = (ReturnSetInfo *) fcinfo->resultinfo;
	const int columns = set->setDesc->natts;
	Datum *values = (Datum *) palloc(sizeof(Datum) * (Size) columns);
	bool *nulls = (bool *) palloc(sizeof(bool) * (Size) columns);

	for (int i = 0; i < columns; i++)
	{
		nulls[i] = strcmp(NameStr(TupleDescAttr(set->setDesc, i)->attname), "resume_after") != 0;
		values[i] = nulls[i] ? (Datum) 0 : CStringGetTextDatum(resume_after);
	}
	tuplestore_putvalues(set->setResult, set->setDesc, values, nulls);
	ereport(NOTICE,
			(errmsg("%s() stopped early, at max_examined = %lld", get_func_name(fcinfo->flinfo->fn_oid),
					(long long) page->max_examined),
			 errhint("To go on, pass the last row's resume_after as the %s after, or raise max_examined.", passed_as)));
	return (Datum) 0;
}

char *
position_text(char kind, std::initializer_list<int64> numbers, const char *name)
{
	StringInfoData out;

	initStringInfo(&out);
	appendStringInfoChar(&out, kind);
	for (const int64 number : numbers)
		appendStringInfo(&out, ":%lld", (long long) number);
	if (name != nullptr)
		appendStringInfo(&out, ":%s", name);
	return out.data;
}

int64
selection_hash(FunctionCallInfo fcinfo, int count)
{
	uint32 hash = 0;

	for (int argno = 0; argno < count; argno++)
	{
		const varlena *value = PG_ARGISNULL(argno) ? nullptr : PG_GETARG_VARLENA_PP(argno);

		hash = hash_combine(hash, value == nullptr
									  ? 0
									  : hash_bytes((const uint8 *) VARDATA_ANY(value), (int) VARSIZE_ANY_EXHDR(value)));
	}
	return hash;
}

void
raise_bad_position(FunctionCallInfo fcinfo, int argno)
{
	const char *given = text_to_cstring(PG_GETARG_TEXT_PP(argno));

	raise_invalid(errmsg("invalid value for after: %s",
						 json_string(pnstrdup(given, (Size) clipped_length(given, (int) strlen(given), 100)))),
				  errhint("Pass the column resume_after of a row that %s() returned for the same other arguments.",
						  get_func_name(fcinfo->flinfo->fn_oid)));
}

bool
position_argument(FunctionCallInfo fcinfo, int argno, char kind, std::span<int64> numbers, const char **name)
{
	char *rest;

	if (PG_ARGISNULL(argno))
		return false;
	rest = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	if (*rest++ != kind)
		raise_bad_position(fcinfo, argno);
	for (int64 &number : numbers)
	{
		const char *digits = rest + 1;

		if (*rest != ':')
			raise_bad_position(fcinfo, argno);
		errno = 0;
		number = strtoll(digits, &rest, 10);
		if (errno != 0 || rest == digits)
			raise_bad_position(fcinfo, argno);
	}
	if (*rest != (name != nullptr ? ':' : '\0'))
		raise_bad_position(fcinfo, argno);
	if (name != nullptr)
		*name = rest + 1;
	return true;
}

} // namespace queen
