/*
 * module.cpp: the entry of the library queen_cluster. If it is preloaded, it reserves shared memory and registers two
 * workers for each proxy database. Raises for a malformed setting. No locks.
 */
#include "hints.h"
#include "version_check.h"
#include "worker.h"

extern "C"
{
PG_MODULE_MAGIC;
}

void
_PG_init(void)
{
	static constinit char *databases = nullptr;
	List *names = NIL;

	queen::cluster::version_check_init();
	if (!process_shared_preload_libraries_in_progress)
		return;
	DefineCustomStringVariable("queen_cluster.databases", "Lists the databases of this server that are proxies.",
							   "Each gets a listener and a forwarder.", &databases, "", PGC_POSTMASTER, GUC_LIST_INPUT,
							   nullptr, nullptr, nullptr);
	MarkGUCPrefixReserved("queen_cluster");
	if (!SplitIdentifierString(pstrdup(databases), ',', &names))
		ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE),
						errmsg("invalid value for parameter \"queen_cluster.databases\": \"%s\"", databases),
						errhint("The value must be a list of names, separated by commas.")));
	queen::cluster::hints_init();
	for (int i = 0; i < list_length(names) && !IsBinaryUpgrade; i++)
	{
		const char *name = (const char *) list_nth(names, i);

		queen::cluster::worker_register("queen_cluster listener", "queen_cluster_listener_main", name);
		queen::cluster::worker_register("queen_cluster forwarder", "queen_cluster_forwarder_main", name);
	}
}
