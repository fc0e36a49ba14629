/*
 * filters.h: routed functions in which a null argument means "all".
 *
 * Only the C function that the user calls sees whether a query left an argument null: to SQL and to the nodes, it is a
 * parameter.
 */
#ifndef QUEEN_CLUSTER_FILTERS_H
#define QUEEN_CLUSTER_FILTERS_H

#include "server/pg.h"

namespace queen::cluster
{

/* Check the arguments as queen's own function of this name does. Raises. */
void check_filters(FunctionCallInfo fcinfo, const char *routine);

} // namespace queen::cluster

#endif
