/*
 * result_rows.cpp: rows that SQL functions return. See result_rows.h.
 */
#include "server/calls/result_rows.h"

namespace queen
{

namespace
{

struct Row
{
	static constexpr int max_columns = 64;
	Datum values[max_columns];
	bool nulls[max_columns];
};

void
fill(Row *row, TupleDesc desc, std::initializer_list<Cell> cells)
{
	if (desc->natts > Row::max_columns)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("return type has too many columns")));
	for (int i = 0; i < desc->natts; i++)
	{
		const Cell cell = i < (int) cells.size() ? cells.begin()[i] : nullptr;

		row->nulls[i] = cell.null;
		if (!cell.is_integer)
			row->values[i] = cell.datum;
		else if (TupleDescAttr(desc, i)->attlen == sizeof(int64))
			row->values[i] = Int64GetDatum(cell.integer);
		else
			row->values[i] = Int32GetDatum((int32) cell.integer);
	}
}

} // namespace

void
put_row(FunctionCallInfo fcinfo, std::initializer_list<Cell> cells)
{
	const ReturnSetInfo *set = (ReturnSetInfo *) fcinfo->resultinfo;
	Row row;

	fill(&row, set->setDesc, cells);
	tuplestore_putvalues(set->setResult, set->setDesc, row.values, row.nulls);
}

TupleDesc
result_row_type(FunctionCallInfo fcinfo)
{
	TupleDesc desc;

	if (get_call_result_type(fcinfo, nullptr, &desc) != TYPEFUNC_COMPOSITE)
		ereport(ERROR, (errcode(ERRCODE_INTERNAL_ERROR), errmsg("return type must be a row type")));
	return BlessTupleDesc(desc);
}

Datum
make_row(TupleDesc type, std::initializer_list<Cell> cells)
{
	Row row;

	fill(&row, type, cells);
	return HeapTupleGetDatum(heap_form_tuple(type, row.values, row.nulls));
}

Datum
make_row(FunctionCallInfo fcinfo, std::initializer_list<Cell> cells)
{
	return make_row(result_row_type(fcinfo), cells);
}

void
check_result_type(FunctionCallInfo fcinfo, const char *type, int attributes)
{
	const int found = ((ReturnSetInfo *) fcinfo->resultinfo)->setDesc->natts;

	if (found != attributes)
		ereport(ERROR, (errcode(ERRCODE_DATATYPE_MISMATCH),
						errmsg("type %s has %d attributes, the library expects %d", type, found, attributes)));
}

} // namespace queen
