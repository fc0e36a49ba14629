/*
 * worker_deaths.h: deciding whether a worker that has vanished is gone, or only cut off. README.md has the rules.
 */
#ifndef QUEEN_CONSUMER_WORKER_DEATHS_H
#define QUEEN_CONSUMER_WORKER_DEATHS_H

#include "server/pg.h"

namespace queen
{

/* Mark in the roster those that are gone, for a sweep. Returns when to call it again, unless the roster has news before. */
TimestampTz worker_deaths_judge();

} // namespace queen

#endif
