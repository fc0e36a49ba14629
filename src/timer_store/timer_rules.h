/*
 * timer_rules.h: rows of queen.log_timer_rules, the rules of recurring timers. src/timers computes their times.
 */
#ifndef QUEEN_TIMER_STORE_TIMER_RULES_H
#define QUEEN_TIMER_STORE_TIMER_RULES_H

#include "timer_store/timer_rows.h"

namespace queen
{

/* Columns of queen.log_timer_rules, from 0. */
enum RuleColumn : int
{
	rule_col_tenant,
	rule_col_queue,
	rule_col_key,
	rule_col_cron,
	rule_col_timezone,
	rule_col_misfire,
	rule_col_partition,
	rule_col_message,
	rule_col_headers,
	rule_col_anchor_at,
	rule_col_next_at,
	rule_col_last_at,
	rule_col_created_at,
	rule_col_updated_at,
	rule_col_payload,
	rule_col_options,
	rule_col_last_id,
	rule_col_ahead,
	rule_col_skipped,
	rule_col_last_skipped_at,
	rule_cols,
};
static_assert(rule_cols <= max_named_columns);

using RuleTable = KeyedTable;
using RuleRow = KeyedRow;

inline int64
rule_skipped(const RuleRow *rule)
{
	return rule->nulls[rule_col_skipped] ? 0 : DatumGetInt64(rule->values[rule_col_skipped]);
}

/* How many occurrences were run or cancelled before their time, since one last fell due. */
inline int32
rule_ahead(const RuleRow *rule)
{
	return rule->nulls[rule_col_ahead] ? 0 : DatumGetInt32(rule->values[rule_col_ahead]);
}

void rule_table_open(RuleTable *rules, LOCKMODE mode);
void rule_table_close(RuleTable *rules);

/* The timer that is the rule's occurrence. */
TimerName occurrence_name(const TimerName *rule);

/* Like keyed_row_lock, and notes a wakeup for the rule's occurrence. */
TimerLock rule_lock(RuleTable *rules, const TimerName *name, RuleRow *row, RowWait wait);

/* Delete a queue's rules and their occurrences, waiting for locks. Returns the number of rules. */
int64 rules_delete_of_queue(const pg_uuid_t *tenant, Name queue);

} // namespace queen

#endif
