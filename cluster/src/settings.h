/*
 * settings.h: the settings of a proxy that work without preloading.
 */
#ifndef QUEEN_CLUSTER_SETTINGS_H
#define QUEEN_CLUSTER_SETTINGS_H

#include "server/pg.h"

namespace queen::cluster
{

inline constexpr int ping_interval_ms = 500;

extern int setting_node_timeout; /* milliseconds */

/* Called once by _PG_init. */
void settings_init();

/* queen.wait_poll_interval, in milliseconds. Raises unless queen's library is loaded. */
int poll_interval_ms();

} // namespace queen::cluster

#endif
