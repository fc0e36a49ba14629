/*
 * queen_test.c: what the tests need inside a server. See queen_test--1.0.sql for what each function is for.
 *
 * The library registers its transaction callback when it is loaded. Callbacks are called in the reverse order of their registration; queen
 * registers its own anew when a transaction that has used it ends, so it is called first then.
 */
#include "postgres.h"

#include <unistd.h>

#include "access/transam.h"
#include "access/xact.h"
#include "catalog/pg_database.h"
#include "executor/spi.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "storage/lmgr.h"
#include "storage/lock.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/memutils.h"
#include "utils/snapmgr.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

PGDLLEXPORT void _PG_init(void);

PG_FUNCTION_INFO_V1(queen_test_close_gate);
PG_FUNCTION_INFO_V1(queen_test_run_at_commit);
PG_FUNCTION_INFO_V1(queen_test_fail_at_commit);
PG_FUNCTION_INFO_V1(queen_test_pause_at_end);
PG_FUNCTION_INFO_V1(queen_test_lock_seeks);
PG_FUNCTION_INFO_V1(queen_test_use_xids);

typedef struct LateQuery
{
	struct LateQuery *next;
	char *text;
} LateQuery;

static LateQuery *first_query = NULL;
static LateQuery *last_query = NULL;
static bool fail = false;
static bool pauses = false;

/* No lock can be waited for once a transaction has ended. */
static void
pause_while_asked(XactEvent event, void *arg)
{
	/* queen has just moved its callback to the front */
	if (pauses && event == XACT_EVENT_PRE_COMMIT)
		RegisterXactCallback(pause_while_asked, NULL);
	if (!pauses || event == XACT_EVENT_PRE_COMMIT)
		return;
	pauses = false;
	pgstat_report_wait_start(PG_WAIT_EXTENSION);
	while (access("paused", F_OK) == 0)
		pg_usleep(10000);
	pgstat_report_wait_end();
}

static void
run_all(void)
{
	PushActiveSnapshot(GetTransactionSnapshot());
	SPI_connect();
	for (LateQuery *query = first_query; query != NULL; query = query->next)
		if (SPI_execute(query->text, false, 0) < 0)
			elog(ERROR, "queen_test: a query at commit failed");
	SPI_finish();
	PopActiveSnapshot();
}

static void
at_transaction_event(XactEvent event, void *arg)
{
	switch (event)
	{
		case XACT_EVENT_PRE_COMMIT:
			if (first_query != NULL)
				run_all();
			if (fail)
				ereport(ERROR, (errcode(ERRCODE_RAISE_EXCEPTION), errmsg("queen_test: the commit fails")));
			break;
		case XACT_EVENT_COMMIT:
		case XACT_EVENT_ABORT:
		case XACT_EVENT_PREPARE:
			first_query = last_query = NULL; /* in TopTransactionContext */
			fail = false;
			break;
		default:
			break;
	}
}

void
_PG_init(void)
{
	static int workers = 0;

	RegisterXactCallback(at_transaction_event, NULL);
	if (!process_shared_preload_libraries_in_progress)
		return;
	DefineCustomIntVariable("queen_test.max_worker_processes",
							"Replaces max_worker_processes, as other libraries do; 0 leaves it.", NULL,
							&workers, 0, 0, 10000, PGC_POSTMASTER, 0, NULL, NULL, NULL);
	if (workers > 0)
		max_worker_processes = workers;
}

/* The lock that a commit takes to queue its notifications. */
Datum
queen_test_close_gate(PG_FUNCTION_ARGS)
{
	LockSharedObject(DatabaseRelationId, InvalidOid, 0, AccessExclusiveLock);
	PG_RETURN_VOID();
}

Datum
queen_test_run_at_commit(PG_FUNCTION_ARGS)
{
	MemoryContext caller = MemoryContextSwitchTo(TopTransactionContext);
	LateQuery *query = palloc0(sizeof(LateQuery));

	query->text = text_to_cstring(PG_GETARG_TEXT_PP(0));
	MemoryContextSwitchTo(caller);
	if (last_query != NULL)
		last_query->next = query;
	else
		first_query = query;
	last_query = query;
	PG_RETURN_VOID();
}

Datum
queen_test_fail_at_commit(PG_FUNCTION_ARGS)
{
	fail = true;
	PG_RETURN_VOID();
}

Datum
queen_test_pause_at_end(PG_FUNCTION_ARGS)
{
	pauses = true;
	RegisterXactCallback(pause_while_asked, NULL);
	PG_RETURN_VOID();
}

/* The tag is that of LockClass::seek in src/server/transactions/locks.h. */
Datum
queen_test_lock_seeks(PG_FUNCTION_ARGS)
{
	int64 id = PG_GETARG_INT64(0);
	LOCKTAG tag;

	SET_LOCKTAG_ADVISORY(tag, MyDatabaseId, (uint32) (id >> 32), (uint32) id, 0x5154);
	(void) LockAcquire(&tag, ExclusiveLock, false, false);
	PG_RETURN_VOID();
}

/* Nothing uses or commits them, so they count as aborted. */
Datum
queen_test_use_xids(PG_FUNCTION_ARGS)
{
	(void) GetTopTransactionId();
	for (int32 i = 0; i < PG_GETARG_INT32(0); i++)
		(void) GetNewTransactionId(true);
	PG_RETURN_VOID();
}
