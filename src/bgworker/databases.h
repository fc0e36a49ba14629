/*
 * databases.h: which databases have an entry in the registry. This is a task of the launcher.
 */
#ifndef QUEEN_BGWORKER_DATABASES_H
#define QUEEN_BGWORKER_DATABASES_H

#include "core/task_schedule.h"

namespace queen
{

/* Bring the registry in line with pg_database. Needs a transaction. Returns when to call it again. Raises. */
core::Micros databases_scan(core::Micros now);

} // namespace queen

#endif
