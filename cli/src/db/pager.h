/*
 * pager.h: reading a long list in pages of bounded memory, whatever the sizes of its rows.
 *
 * Printing rows as they arrive would be simpler, but a slow reader such as less would then keep the statement open,
 * with its snapshot and locks.
 */
#ifndef QUEEN_CLI_DB_PAGER_H
#define QUEEN_CLI_DB_PAGER_H

#include "db/connection.h"

namespace queen::cli
{

struct Pager
{
	/* Returns as many of the first rows as fit into a page, but no fewer than least_rows, and adapts rows. */
	Result run(Connection &connection, const Statement &statement, int least_rows = 1);

	int rows = 25; /* how many to ask for next */
	int most_rows = 1000;
	bool was_cut = false; /* the last page lacks rows that its statement returned */
};

} // namespace queen::cli

#endif
