/*
 * readiness.h: what would go wrong if queen were installed in a database. It needs neither the extension nor any right.
 */
#ifndef QUEEN_CLI_QUERIES_READINESS_H
#define QUEEN_CLI_QUERIES_READINESS_H

#include "db/connection.h"

namespace queen::cli::queries
{

/* severity, code, message, detail, hint: the worst first, and then in the order of the installation's steps. */
Result readiness(Connection &connection);

} // namespace queen::cli::queries

#endif
