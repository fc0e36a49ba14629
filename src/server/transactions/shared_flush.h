/*
 * shared_flush.h: a procedure's commit whose flush is put off until the procedure returns.
 *
 * A procedure that sleeps after its commit is usually woken by another commit, which has then flushed both. Otherwise the
 * WAL writer does. The client learns nothing before the commit is durable. Both functions raise.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_SHARED_FLUSH_H
#define QUEEN_SERVER_TRANSACTIONS_SHARED_FLUSH_H

#include "server/pg.h"

namespace queen
{

struct SharedFlush
{
	XLogRecPtr owed;

	/* In place of SPI_commit. */
	void commit();

	/* Before the procedure returns. */
	void settle() const;
};

} // namespace queen

#endif
