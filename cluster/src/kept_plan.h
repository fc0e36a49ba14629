/*
 * kept_plan.h: planning a proxy's packed call once for each session, although PL/Proxy prepares no statements.
 */
#ifndef QUEEN_CLUSTER_KEPT_PLAN_H
#define QUEEN_CLUSTER_KEPT_PLAN_H

#include "server/pg.h"

namespace queen::cluster
{

/* From now on, this session keeps its plan for SELECT function($1). It keeps two: one for a set, one for a value. */
void keep_plan_of(const FmgrInfo *function);

} // namespace queen::cluster

#endif
