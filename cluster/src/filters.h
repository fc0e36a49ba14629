/*
 * filters.h: routed functions in which a null argument means "all".
 *
 * Only the C function that the user calls sees whether a null was passed or is a default. The nodes get each argument,
 * and take a null as omitted.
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
