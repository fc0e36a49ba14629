/*
 * sql_call.h: calling one of our SQL functions as its user would, with all checks of rights and arguments.
 *
 * Raises, and locks, what the function does.
 */
#ifndef QUEEN_SERVER_CALLS_SQL_CALL_H
#define QUEEN_SERVER_CALLS_SQL_CALL_H

#include "server/pg.h"

namespace queen
{

/* Of a type that is passed by reference; 0 is null. */
struct SqlArgument
{
	Oid type;
	Datum value;
};

/* Run a statement whose names are all qualified. Returns its first value as text, or null. */
inline const char *
sql_call(const char *statement, std::initializer_list<SqlArgument> arguments)
{
	MemoryContext caller = CurrentMemoryContext;
	const char *result = nullptr;
	Oid types[FUNC_MAX_ARGS];
	Datum values[FUNC_MAX_ARGS];
	char nulls[FUNC_MAX_ARGS];
	int count = 0;

	for (const SqlArgument &argument : arguments)
	{
		types[count] = argument.type;
		values[count] = argument.value;
		nulls[count++] = argument.value == 0 ? 'n' : ' ';
	}
	if (SPI_connect() != SPI_OK_CONNECT || SPI_execute_with_args(statement, count, types, values, nulls, false, 0) < 0)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("could not run \"%s\"", statement)));
	if (SPI_tuptable != nullptr && SPI_processed > 0 &&
		(result = SPI_getvalue(SPI_tuptable->vals[0], SPI_tuptable->tupdesc, 1)) != nullptr)
		result = MemoryContextStrdup(caller, result);
	SPI_finish();
	return result;
}

} // namespace queen

#endif
