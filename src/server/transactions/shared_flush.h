/*
 * shared_flush.h: a procedure's commit whose flush is put off until the procedure returns.
 *
 * A procedure that sleeps after its commit is usually woken by another commit, which has then flushed both. Otherwise the
 * WAL writer does. The client learns nothing before the commit is durable. All functions raise.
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

/* Does this session's commit wait for a synchronous standby? */
bool commits_await_standby();

/* Before a client learns of what others have committed: their flush may be put off, too. */
void flush_commits_of_others();

/* Make this transaction's commit wait for the synchronous standbys, which then have all earlier commits too. */
void commit_as_if_written();

} // namespace queen

#endif
