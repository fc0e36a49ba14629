/*
 * one_shot_worker.h: a background worker that runs one transaction for a session, whose own may roll back. All raise.
 */
#ifndef QUEEN_SERVER_PROCESSES_ONE_SHOT_WORKER_H
#define QUEEN_SERVER_PROCESSES_ONE_SHOT_WORKER_H

#include "server/pg.h"

namespace queen
{

inline constexpr Size one_shot_request_size = BGW_EXTRALEN;

/* Start the exported function in a database, and wait until it exits. Returns false if no slot is free. */
bool one_shot_run(const char *type, const char *name, const char *function, const void *request, Size size,
				  Oid database = MyDatabaseId);

/* In that function: connect and begin the transaction, which waits a second at most for a lock. Returns the request. */
const void *one_shot_begin();

/* Commit and exit. */
[[noreturn]] void one_shot_end();

} // namespace queen

#endif
