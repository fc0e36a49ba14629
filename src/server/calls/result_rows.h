/*
 * result_rows.h: rows that SQL functions return, written as lists of values in the order of their columns.
 *
 * Columns without a value are null. Values without a column are ignored, because the library serves the last
 * release's functions until the update. Raises; takes no locks.
 */
#ifndef QUEEN_SERVER_CALLS_RESULT_ROWS_H
#define QUEEN_SERVER_CALLS_RESULT_ROWS_H

#include "server/calls/errors.h"
#include "server/pg.h"

namespace queen
{

/* One column of a row. Integers serve for all integer types, oid, xid and timestamptz. A null pointer is NULL. */
struct Cell
{
	bool null = false;
	bool is_integer = false;
	int64 integer = 0;
	Datum datum = 0;

	Cell(std::nullptr_t) : null(true)
	{
	}
	/* On macOS, int64 and std::int64_t may be one each. */
	Cell(long value) : is_integer(true), integer(value)
	{
	}
	Cell(long long value) : is_integer(true), integer(value)
	{
	}
	Cell(int32 value) : Cell((int64) value)
	{
	}
	Cell(bool value) : datum(BoolGetDatum(value))
	{
	}
	Cell(double value) : datum(Float8GetDatum(value))
	{
	}
	Cell(Name value) : datum(name_datum(value))
	{
	}
	Cell(const char *value) : null(value == nullptr), datum(null ? 0 : CStringGetTextDatum(value))
	{
	}
	Cell(const pg_uuid_t *value) : null(value == nullptr), datum(PointerGetDatum(value))
	{
	}
	/* These would be taken for a number or a boolean: use datum_cell or count_cell. */
	Cell(Datum) = delete;
	Cell(const void *) = delete;
};

inline Cell
datum_cell(Datum datum, bool null = false)
{
	Cell cell = nullptr;

	cell.null = null;
	cell.datum = datum;
	return cell;
}

/* A column (from 0) of a stored row. */
inline Cell
slot_cell(TupleTableSlot *slot, int column)
{
	slot_getsomeattrs(slot, column + 1);
	return datum_cell(slot->tts_values[column], slot->tts_isnull[column]);
}

inline Cell
count_cell(uint64 count)
{
	return (int64) Min(count, (uint64) PG_INT64_MAX);
}

inline Cell
null_if(bool condition, Cell cell)
{
	return condition ? nullptr : cell;
}

inline Cell
time_or_null(TimestampTz at)
{
	return null_if(at == 0, at);
}

inline Cell
time_unless_noend(TimestampTz at)
{
	return null_if(at == DT_NOEND, at);
}

/* Add a row to the result of a set-returning function, after InitMaterializedSRF. */
void put_row(FunctionCallInfo fcinfo, std::initializer_list<Cell> cells);

/* The result of a function that returns one record. */
Datum make_row(FunctionCallInfo fcinfo, std::initializer_list<Cell> cells);

/* The same in two steps, for a procedure that may be dropped between its transactions. */
TupleDesc result_row_type(FunctionCallInfo fcinfo);
Datum make_row(TupleDesc type, std::initializer_list<Cell> cells);

/* After InitMaterializedSRF: raise 42804 unless the composite type that is returned has so many attributes. */
void check_result_type(FunctionCallInfo fcinfo, const char *type, int attributes);

} // namespace queen

#endif
