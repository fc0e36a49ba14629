/*
 * module.cpp: the library's entry point. Runs once in each process that loads it. Raises if a setting's name is taken.
 */
#include "admin/guessed_logs.h"
#include "admin/statements.h"
#include "bgworker/events.h"
#include "bgworker/launcher.h"
#include "bgworker/registry.h"
#include "capture/table_changes.h"
#include "consumer/roster.h"
#include "hotlist/pool.h"
#include "hotlist/xact_notes.h"
#include "jobs/bare_keys.h"
#include "limits/admission.h"
#include "log/catalog/group_activity.h"
#include "log/catalog/push_feed.h"
#include "log/push/dedup_memory.h"
#include "log/push/flush.h"
#include "log/segments/tail_cache.h"
#include "log/segments/tail_lock.h"
#include "message/failed_deliveries.h"
#include "monitor/published.h"
#include "queue/consumers.h"
#include "queue/event_counts.h"
#include "queue/node.h"
#include "queue/quotas.h"
#include "server/processes/agenda.h"
#include "server/processes/clock_history.h"
#include "server/processes/handler_slots.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/tables/altered_tables.h"
#include "server/tables/relations.h"
#include "server/transactions/xact.h"
#include "timer_store/timer_wakeup.h"
#include "timers/counts.h"
#include "timers/due.h"
#include "timers/outage.h"
#include "transfer/import.h"
#include "upkeep/space.h"
#include "wakeup/gates.h"
#include "workqueue/counts/repair_requests.h"
#include "workqueue/counts/rollup.h"
#include "workqueue/counts/shard_choice.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/verdicts.h"
#include "workqueue/put/dedup.h"
#include "workqueue/put/put.h"
#include "workqueue/results/result_rows.h"
#include "workqueue/rows/key_marks.h"
#include "workqueue/rows/scan_marks.h"
#include "workqueue/stats/type_notes.h"
#include "workqueue/steps/news.h"

extern "C"
{
PG_MODULE_MAGIC;
}

void
_PG_init(void)
{
	queen::space_init();
	queen::settings_init();
	queen::relations_init();
	queen::rights_init();
	queen::node_init();
	queen::TailCache::init("queen tails");
	queen::shared_memory_join(&queen::tail_lock_shared_part);
	queen::shared_memory_join(&queen::key_memory_shared_part);
	queen::quotas_init();
	queen::pool_init();
	queen::gates_init(&queen::hotlist(), queen::hotlist_rings());
	queen::failed_delivery_init();
	queen::group_activity_init();
	queen::push_feed_init();
	queen::shared_memory_join(&queen::event_counts_shared_part);
	queen::shared_memory_join(&queen::type_table_shared_part);
	queen::shared_memory_join(&queen::consumers_shared_part);
	queen::roster_init();
	queen::shard_choice_init();
	queen::repair_requests_init();
	queen::shared_memory_join(&queen::published_shared_part);
	queen::scan_marks_init();
	queen::shared_memory_join(&queen::ledger_shared_part);
	queen::shared_memory_join(&queen::clock_history_shared_part);
	queen::shared_memory_join(&queen::timer_counts_shared_part);
	queen::timer_outage_init();
	queen::statements_init();
	queen::table_changes_init();
	queen::shared_memory_join(&queen::agenda_shared_part);
	queen::registry_init();
	queen::handler_slots_init();
	queen::transaction_init();
	queen::transaction_join(queen::TransactionStage::import, &queen::import_participant);
	queen::transaction_join(queen::TransactionStage::log_push, &queen::push_participant);
	queen::transaction_join(queen::TransactionStage::log_cursors, &queen::cursor_changes_participant);
	queen::transaction_join(queen::TransactionStage::failed_deliveries, &queen::failed_delivery_participant);
	queen::transaction_join(queen::TransactionStage::key_marks, &queen::key_marks_participant);
	queen::transaction_join(queen::TransactionStage::admission, &queen::admission_participant);
	queen::transaction_join(queen::TransactionStage::rate_rows, &queen::rate_rows_participant);
	queen::transaction_join(queen::TransactionStage::hotlist, &queen::xact_notes_participant);
	queen::transaction_join(queen::TransactionStage::waiting, &queen::waiting_participant);
	queen::transaction_join(queen::TransactionStage::work_put, &queen::put_participant);
	queen::transaction_join(queen::TransactionStage::work_marks, &queen::scan_marks_participant);
	queen::transaction_join(queen::TransactionStage::job_news, &queen::job_news_participant);
	queen::transaction_join(queen::TransactionStage::results, &queen::results_participant);
	queen::transaction_join(queen::TransactionStage::node_hints, &queen::node_participant);
	queen::transaction_join(queen::TransactionStage::timer_wakeup, &queen::timer_wakeup_participant);
	queen::transaction_join(queen::TransactionStage::timers_due, &queen::due_participant);
	queen::transaction_join(queen::TransactionStage::timer_counts, &queen::timer_counts_participant);
	queen::transaction_join(queen::TransactionStage::event_counts, &queen::event_counts_participant);
	queen::transaction_join(queen::TransactionStage::job_types, &queen::type_notes_participant);
	queen::transaction_join(queen::TransactionStage::consumers, &queen::consumers_participant);
	queen::transaction_join(queen::TransactionStage::workers, &queen::events_participant);
	queen::transaction_join(queen::TransactionStage::rollup, &queen::rollup_participant);
	queen::transaction_join(queen::TransactionStage::altered_tables, &queen::altered_tables_participant);
	queen::transaction_join(queen::TransactionStage::agenda, &queen::agenda_participant);
	queen::job_ended_hook = queen::work_dedup_continue;
	queen::dedup_has_passed_hook = queen::work_dedup_has_passed;
	queen::queue_convert_hook = queen::guessed_log_convert;
	queen::bare_key_hook = queen::bare_key_find;
	queen::events_init();
	queen::launcher_init();
}
