/*
 * row_sort.h: sorting rows within work_mem, and on disk beyond it. Raises; takes no locks.
 */
#ifndef QUEEN_LOG_SEGMENTS_ROW_SORT_H
#define QUEEN_LOG_SEGMENTS_ROW_SORT_H

#include "server/pg.h"

namespace queen
{

struct RowSort
{
	Tuplesortstate *state;
	TupleTableSlot *input; /* virtual */

	/* For rows of `keys` bigints, by which they are sorted, and one more column. */
	template <int keys>
	void
	open(Oid last_type)
	{
		TupleDesc desc = CreateTemplateTupleDesc(keys + 1);
		AttrNumber columns[keys];
		Oid operators[keys];
		Oid collations[keys] = {};
		bool nulls_first[keys] = {};

		for (int i = 0; i < keys; i++)
		{
			columns[i] = (AttrNumber) (i + 1);
			operators[i] = Int8LessOperator;
			TupleDescInitEntry(desc, columns[i], nullptr, INT8OID, -1, 0);
		}
		TupleDescInitEntry(desc, keys + 1, nullptr, last_type, -1, 0);
		TupleDescFinalize(desc);
		state = tuplesort_begin_heap(desc, keys, columns, operators, collations, nulls_first, work_mem, nullptr,
									 TUPLESORT_NONE);
		input = MakeSingleTupleTableSlot(desc, &TTSOpsVirtual);
	}

	/* Copy a row into the sort. */
	template <Size columns>
	void
	put(const Datum (&values)[columns], const bool *nulls = nullptr)
	{
		for (Size i = 0; i < columns; i++)
		{
			input->tts_values[i] = values[i];
			input->tts_isnull[i] = nulls != nullptr && nulls[i];
		}
		ExecStoreVirtualTuple(input);
		tuplesort_puttupleslot(state, input);
		ExecClearTuple(input);
	}

	/* After tuplesort_performsort: call visit(slot) for each row in order, and end the sort. */
	template <typename Visit>
	void
	drain(Visit visit)
	{
		TupleTableSlot *slot = MakeSingleTupleTableSlot(input->tts_tupleDescriptor, &TTSOpsMinimalTuple);

		while (tuplesort_gettupleslot(state, true, false, slot, nullptr))
			visit(slot);
		ExecDropSingleTupleTableSlot(slot);
		tuplesort_end(state);
		ExecDropSingleTupleTableSlot(input);
	}
};

} // namespace queen

#endif
