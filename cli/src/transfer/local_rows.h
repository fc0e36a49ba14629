/*
 * local_rows.h: rows that no server has returned, so that they can be printed like those that one has.
 */
#ifndef QUEEN_CLI_TRANSFER_LOCAL_ROWS_H
#define QUEEN_CLI_TRANSFER_LOCAL_ROWS_H

#include "db/result.h"

namespace queen::cli
{

enum class LocalType : Oid
{
	bytea = 17,
	bigint = 20,
	text = 25,
	jsonb = 3802,
};

struct LocalValue
{
	const char *column;
	LocalType type;
	OptionalText text; /* as the server would print it */
};

/* The first row decides the columns. */
void add_local_row(Result &rows, const std::vector<LocalValue> &values);

} // namespace queen::cli

#endif
