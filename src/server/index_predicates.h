/*
 * index_predicates.h: keeps the compiled predicates of partial indexes from one call to the next.
 */
#ifndef QUEEN_SERVER_INDEX_PREDICATES_H
#define QUEEN_SERVER_INDEX_PREDICATES_H

#include "server/pg.h"

namespace queen
{

/* Call after ExecOpenIndices. The executor compiles any predicate that this leaves out. Raises. */
void index_predicates_supply(ResultRelInfo *rri);

} // namespace queen

#endif
