/*
 * settings.cpp: see settings.h. Raises. No locks.
 */
#include "settings.h"

namespace queen::cluster
{

int setting_node_timeout = 3000;

void
settings_init()
{
	static constinit int outbox_memory = SECS_PER_DAY;

	DefineCustomIntVariable(
		"queen_cluster.node_timeout", "Sets the time after which a node that does not answer counts as away.",
		"A slow call does not count, as long as the node answers the proxy's listener.", &setting_node_timeout,
		setting_node_timeout, 1000, SECS_PER_HOUR * 1000, PGC_SIGHUP, GUC_UNIT_MS, nullptr, nullptr, nullptr);
	/* after the minimum, no call that was cut off is still on its way */
	DefineCustomIntVariable("queen_cluster.outbox_memory", "Sets how long the nodes remember a message of the outbox.",
							"A proxy that is restored from a younger backup forwards nothing twice.", &outbox_memory,
							outbox_memory, 2 * SECS_PER_MINUTE, 366 * SECS_PER_DAY, PGC_SIGHUP, GUC_UNIT_S, nullptr,
							nullptr, nullptr);
}

int
poll_interval_ms()
{
	return pg_strtoint32(GetConfigOption("queen.wait_poll_interval", false, false));
}

} // namespace queen::cluster
