/*
 * rule_options.h: the options of a cron rule, which are stored as the JSON object that users see.
 */
#ifndef QUEEN_TIMERS_RULE_OPTIONS_H
#define QUEEN_TIMERS_RULE_OPTIONS_H

#include "timer_store/timer_rules.h"

namespace queen
{

/* While the rule's last job is in this state, an occurrence adds no other. */
enum class SkipWhile
{
	never,
	waiting,
	unfinished, /* waiting or running */
};

/* All are 0 for a rule without options. One that has any has a priority, and so goes to a work queue. */
struct RuleOptions
{
	int16 priority;
	int64 ttl;
	int32 max_attempts;
	SkipWhile skip_while;
	core::Uuid dedup_hash;
	Name type;
};

/* The argument as it is stored; null if it sets nothing. Raises an error of class 22. */
Jsonb *rule_options_argument(FunctionCallInfo fcinfo, int argno);

/* Ignores what SQL has damaged, because a rule's dead letter must be written even then. */
RuleOptions rule_options_of(const RuleRow *rule);

} // namespace queen

#endif
