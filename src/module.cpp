/*
 * module.cpp: the library's entry point. Runs once in each process that loads it. Raises if a setting's name is taken.
 */
#include "admission/admission.h"
#include "hotlist/gates.h"
#include "hotlist/journal.h"
#include "hotlist/pool.h"
#include "log/names/event_counts.h"
#include "log/names/quotas.h"
#include "log/names/node.h"
#include "log/names/push_feed.h"
#include "log/pending/timer_wakeup.h"
#include "log/pop/failed_deliveries.h"
#include "log/push/flush.h"
#include "log/segments/tail_cache.h"
#include "log/segments/tail_lock.h"
#include "monitor/snapshot.h"
#include "server/attended.h"
#include "server/relations.h"
#include "server/rights.h"
#include "server/settings.h"
#include "server/xact.h"
#include "state/drifted.h"
#include "state/rollup.h"
#include "state/spread.h"
#include "timers/counts.h"
#include "timers/due.h"
#include "worker/events.h"
#include "worker/launcher.h"
#include "worker/registry.h"
#include "workqueue/claim_marks.h"
#include "workqueue/put.h"

extern "C"
{
PG_MODULE_MAGIC;
}

void
_PG_init(void)
{
	queen::settings_init();
	queen::relations_init();
	queen::rights_init();
	queen::node_init();
	queen::TailCache::init("queen tails");
	queen::tail_lock_init();
	queen::limits_init();
	queen::pool_init();
	queen::gates_init();
	queen::failed_delivery_init();
	queen::push_feed_init();
	queen::event_counts_init();
	queen::spread_init();
	queen::drifted_init();
	queen::snapshot_init();
	queen::claim_marks_init();
	queen::ledger_init();
	queen::timer_wakeup_init();
	queen::timer_counts_init();
	queen::attended_init();
	queen::registry_init();
	queen::transaction_init();
	queen::transaction_join(queen::TransactionStage::log_push, &queen::push_participant);
	queen::transaction_join(queen::TransactionStage::log_cursors, &queen::cursor_changes_participant);
	queen::transaction_join(queen::TransactionStage::failed_deliveries, &queen::failed_delivery_participant);
	queen::transaction_join(queen::TransactionStage::admission, &queen::admission_participant);
	queen::transaction_join(queen::TransactionStage::hotlist, &queen::journal_participant);
	queen::transaction_join(queen::TransactionStage::waiting, &queen::waiting_participant);
	queen::transaction_join(queen::TransactionStage::work_put, &queen::put_participant);
	queen::transaction_join(queen::TransactionStage::work_marks, &queen::claim_marks_participant);
	queen::transaction_join(queen::TransactionStage::timer_wakeup, &queen::timer_wakeup_participant);
	queen::transaction_join(queen::TransactionStage::timers_due, &queen::due_participant);
	queen::transaction_join(queen::TransactionStage::timer_counts, &queen::timer_counts_participant);
	queen::transaction_join(queen::TransactionStage::event_counts, &queen::event_counts_participant);
	queen::transaction_join(queen::TransactionStage::workers, &queen::events_participant);
	queen::transaction_join(queen::TransactionStage::rollup, &queen::rollup_participant);
	queen::events_init();
	queen::launcher_init();
}
