/*
 * worker.h: what the background workers of a proxy share. An error ends a worker, and the postmaster restarts it.
 */
#ifndef QUEEN_CLUSTER_WORKER_H
#define QUEEN_CLUSTER_WORKER_H

#include "server/pg.h"

namespace queen::cluster
{

/* Register a worker for a database; function is the name of its entry point, whose argument is place. */
void worker_register(const char *type, const char *function, const char *database, int place);

/* Set up signals, and connect to the database. */
void worker_start();

/*
 * Begin a transaction and run a query as the extension's owner. Returns the number of rows in SPI_tuptable, 0 if the
 * database does not have the extension, or has a newer one than this library. worker_commit must follow.
 */
uint64 worker_query(const char *query);
void worker_commit();

} // namespace queen::cluster

#endif
