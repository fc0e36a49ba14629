/*
 * module.cpp: the entry of the library queen_cluster. If it is preloaded, it reserves shared memory and registers two
 * workers for each proxy database. Raises for a malformed setting. No locks.
 */
#include "hints.h"
#include "node_list.h"
#include "route.h"
#include "settings.h"
#include "shared_news.h"
#include "version_check.h"
#include "worker.h"

static constinit int proxy_count = 0;
static constinit shmem_request_hook_type next_request_hook = nullptr;
static constinit shmem_startup_hook_type next_startup_hook = nullptr;

extern "C"
{
PG_MODULE_MAGIC;

static void
request_memory()
{
	if (next_request_hook != nullptr)
		next_request_hook();
	RequestAddinShmemSpace(add_size(queen::cluster::hints_size(), queen::cluster::news_size(proxy_count)));
}

static void
attach_memory()
{
	if (next_startup_hook != nullptr)
		next_startup_hook();
	LWLockAcquire(AddinShmemInitLock, LW_EXCLUSIVE);
	queen::cluster::hints_attach();
	queen::cluster::news_attach(proxy_count);
	LWLockRelease(AddinShmemInitLock);
}
}

void
_PG_init(void)
{
	static constinit char *databases = nullptr;
	List *names = NIL;

	queen::cluster::version_check_init();
	queen::cluster::node_list_init();
	queen::cluster::route_init();
	queen::cluster::settings_init();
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
	proxy_count = list_length(names);
	next_request_hook = shmem_request_hook;
	shmem_request_hook = request_memory;
	next_startup_hook = shmem_startup_hook;
	shmem_startup_hook = attach_memory;
	for (int i = 0; i < list_length(names) && !IsBinaryUpgrade; i++)
	{
		const char *name = (const char *) list_nth(names, i);

		queen::cluster::worker_register("queen_cluster listener", "queen_cluster_listener_main", name, i);
		queen::cluster::worker_register("queen_cluster forwarder", "queen_cluster_forwarder_main", name, i);
	}
}
