/*
 * xact.h: the transaction's life as the folders see it.
 *
 * xact.cpp registers the only transaction callbacks of this library and calls the participants in a fixed order. What a
 * participant buffers for a transaction is kept in its own folder; this file only says when.
 */
#ifndef QUEEN_SERVER_TRANSACTIONS_XACT_H
#define QUEEN_SERVER_TRANSACTIONS_XACT_H

#include "server/pg.h"

namespace queen
{

/*
 * What a folder does at a transaction's events. A null member is skipped.
 *   flush           PRE_COMMIT: write what is buffered. May raise; the transaction then aborts.
 *   prepare         PRE_PREPARE: the same, or refuse. May raise.
 *   ended           COMMIT, ABORT or PREPARE: forget it. Never raises, allocates, waits or reads a catalog.
 *                   flush may not have run.
 *   released        the same, after the release of all locks. Never raises, allocates, waits or reads a catalog.
 *   sub_committed   a savepoint was released: what it buffered now belongs to parent. Never raises.
 *   sub_aborted     a savepoint was rolled back: drop what was buffered since. Never raises.
 */
struct TransactionParticipant
{
	void (*flush)();
	void (*prepare)();
	void (*ended)(bool committed);
	void (*released)();
	void (*sub_committed)(SubTransactionId self, SubTransactionId parent);
	void (*sub_aborted)(SubTransactionId self);
};

/* The participants, in the order in which they flush: one order for all keeps their locks from deadlocking. */
enum class TransactionStage : int
{
	import, /* writes nothing */
	log_push,
	log_cursors,
	failed_deliveries, /* before the stages that wake other sessions, so that those see the counts */
	key_marks,		   /* before its key is free again, a job that has returned must be the first in line */
	admission,		   /* before the stages that wake other sessions */
	rate_rows,
	hotlist,
	waiting,
	work_put,
	work_marks,
	job_news, /* after the marks, at which the pulse starts */
	results,
	node_hints, /* after the hot-list and the marks, where a proxy that is woken will look */
	timer_wakeup,
	timers_due,
	timer_counts,
	event_counts,
	job_types,
	consumers,
	workers,
	handlers,
	resends,
	rollup,			/* the last to write: only its row locks are held through the fsync */
	altered_tables, /* fires users' triggers on what the others have written */
	agenda,
	timer_outage, /* these two log, once nothing of ours can fail any more */
	audit,
	count,
};

/* Called once by _PG_init: registers the callbacks. */
void transaction_init();

/* Called by _PG_init for each folder, or by a participant that few processes need when it is first used. */
void transaction_join(TransactionStage stage, const TransactionParticipant *participant);

/* Flush before other libraries' PRE_COMMIT callbacks, so that a failure precedes their remote commits. */
void transaction_flush_first();

/* This transaction did something of ours that cannot be prepared. Never raises. */
void transaction_touched();

/*
 * Has the flush of this transaction begun? From then on a change is written at once: nothing would flush it later
 * (another library's PRE_COMMIT callback may still push). Never raises.
 */
bool transaction_flushing();

} // namespace queen

#endif
