/*
 * timer_rules.cpp: rows of queen.log_timer_rules. See timer_rules.h.
 *
 * Raises. Locks: a rule's row, then its occurrence's, to the end of the transaction. Runs in backends and workers.
 */
#include "timer_store/timer_rules.h"

#include "server/memory/row_context.h"
#include "timer_store/cron_runs.h"
#include "timer_store/timer_wakeup.h"

namespace queen
{

void
rule_table_open(RuleTable *rules, LOCKMODE mode)
{
	rules->table = open_table(Table::log_timer_rules, mode);
	rules->columns = rule_cols;
	rules->by_key = open_index(rules->table, {rule_col_tenant + 1, rule_col_queue + 1, rule_col_key + 1}, mode);
}

void
rule_table_close(RuleTable *rules)
{
	index_close(rules->by_key, NoLock);
	table_close(rules->table, NoLock);
}

TimerName
occurrence_name(const TimerName *rule)
{
	char *key = (char *) palloc((Size) rule->key.size + 1);

	key[0] = occurrence_mark;
	memcpy(key + 1, rule->key.data, (Size) rule->key.size);
	return {rule->tenant, rule->queue, {key, rule->key.size + 1}};
}

TimerLock
rule_lock(RuleTable *rules, const TimerName *name, RuleRow *row, RowWait wait)
{
	const TimerLock lock = keyed_row_lock(rules, name, wait, row);

	/* As in timer_lock, the occurrence may be skipped. It is due at next_at, or later if its push has failed. */
	if (lock == TimerLock::locked && wait != RowWait::nobody && !row->nulls[rule_col_next_at])
		timer_wakeup_note(DatumGetTimestampTz(row->values[rule_col_next_at]));
	return lock;
}

int64
rules_delete_of_queue(const pg_uuid_t *tenant, Name queue)
{
	MemoryContext per_row = AllocSetContextCreate(CurrentMemoryContext, "queen rule", ALLOCSET_DEFAULT_SIZES);
	TimerTable timers;
	RuleTable rules;
	IndexScan scan;
	int64 count = 0;

	timer_table_open(&timers, RowExclusiveLock);
	rule_table_open(&rules, RowExclusiveLock);
	named_scan_start(&scan, &rules, nullptr, tenant, queue, {nullptr, 0});
	while (index_scan_next(&scan))
		with_row_context(per_row, [&] {
			const TimerName name = {tenant, queue, keyed_row_key(scan.slot)};
			const TimerName occurrence = occurrence_name(&name);
			RuleRow rule;
			TimerRow timer;

			/* firing updates both rows, so delete their latest versions */
			if (rule_lock(&rules, &name, &rule, RowWait::everybody) == TimerLock::locked)
			{
				if (timer_lock(&timers, &occurrence, &timer, RowWait::everybody) == TimerLock::locked)
					timer_delete(&timers, &timer);
				delete_row(rules.table, &rule.tid);
				cron_runs_delete(name);
				count++;
			}
		});
	index_scan_close(&scan);
	rule_table_close(&rules);
	timer_table_close(&timers);
	MemoryContextDelete(per_row);
	return count;
}

} // namespace queen
