/*
 * local_rows.cpp: rows that no server has returned. See local_rows.h.
 */
#include "transfer/local_rows.h"

#include <new>

namespace queen::cli
{

void
add_local_row(Result &rows, const std::vector<LocalValue> &values)
{
	if (rows.get() == nullptr)
	{
		PGresult *const result = PQmakeEmptyPGresult(nullptr, PGRES_TUPLES_OK);
		std::vector<PGresAttDesc> columns;

		rows = Result(result);
		for (const LocalValue &value : values)
			columns.push_back({const_cast<char *>(value.column), 0, 0, 0, static_cast<Oid>(value.type), -1, -1});
		if (PQsetResultAttrs(result, static_cast<int>(columns.size()), columns.data()) == 0)
			throw std::bad_alloc();
	}

	const int row = rows.size();
	int column = 0;

	for (const LocalValue &value : values)
		if (PQsetvalue(const_cast<PGresult *>(rows.get()), row, column++,
					   value.text ? const_cast<char *>(value.text->data()) : nullptr,
					   value.text ? static_cast<int>(value.text->size()) : -1) == 0)
			throw std::bad_alloc();
}

} // namespace queen::cli
