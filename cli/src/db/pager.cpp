/*
 * pager.cpp: reading a long list in pages of bounded memory. See pager.h.
 */
#include "db/pager.h"

#include <algorithm>

namespace queen::cli
{

namespace
{

constexpr std::int64_t usual_page_bytes = 8 << 20;
constexpr std::int64_t most_page_bytes = 12 << 20;
constexpr int page_growth = 4;

/* What libpq needs for a value besides its bytes. */
constexpr int cell_overhead = 16;

struct Tally
{
	std::int64_t rows = 0;
	std::int64_t bytes = 0;

	void
	add(const Result &row)
	{
		rows++;
		for (int i = 0; i < row.columns(); i++)
			bytes += PQgetlength(row.get(), 0, i) + cell_overhead;
	}

	std::int64_t
	rows_per_page() const
	{
		return bytes > 0 ? usual_page_bytes * rows / bytes : INT32_MAX;
	}
};

void
append_row(Result &page, const Result &row)
{
	if (page.get() == nullptr)
		page = Result(PQcopyResult(row.get(), PG_COPYRES_ATTRS));

	const int place = page.size();

	for (int i = 0; i < row.columns(); i++)
		if (PQsetvalue(const_cast<PGresult *>(page.get()), place, i, PQgetvalue(row.get(), 0, i),
					   row[0][i].is_null() ? -1 : PQgetlength(row.get(), 0, i)) == 0)
			throw std::bad_alloc();
}

} // namespace

Result
Pager::run(Connection &connection, const Statement &statement, int least_rows)
{
	std::optional<Transaction> read_only;
	Tally kept;
	Tally dropped;
	Result page;

	if (connection.is_read_only && PQtransactionStatus(connection.get()) == PQTRANS_IDLE)
		read_only.emplace(connection, Sql("BEGIN"));
	connection.send(statement);

	const Result end = connection.receive([&](const Result &row) {
		if (kept.bytes >= most_page_bytes && kept.rows >= least_rows)
			return dropped.add(row);
		kept.add(row);
		append_row(page, row);
	});

	if (read_only)
		read_only->commit();
	was_cut = dropped.rows > 0;
	rows = static_cast<int>(
		std::clamp<std::int64_t>(std::min(kept.rows_per_page(), dropped.rows_per_page()), 1,
								 was_cut ? std::max(rows / 2, 1) : std::min(rows * page_growth, most_rows)));
	if (kept.rows == 0)
		page = end;
	if (connection.on_result)
		connection.on_result(page);
	return page;
}

} // namespace queen::cli
