/*
 * rule_options.cpp: the options of cron rules. See rule_options.h.
 *
 * Raises. No locks. Runs in backends and in the process that fires timers.
 */
#include "timers/rule_options.h"

#include "message/job_type.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "workqueue/put/dedup.h"
#include "server/calls/clipping.h"

namespace queen
{

namespace
{

enum Option : int
{
	opt_priority,
	opt_ttl,
	opt_max_attempts,
	opt_skip_while,
	opt_dedup_key,
	opt_type,
	option_count,
};

constexpr JsonField fields[option_count] = {{"priority", TEXTOID},	 {"ttl", INTERVALOID},	 {"max_attempts", INT4OID},
											{"skip_while", TEXTOID}, {"dedup_key", TEXTOID}, {"type", TEXTOID}};

const char *
skip_while_argument(FunctionCallInfo fcinfo, int argno)
{
	const char *given = text_to_cstring(PG_GETARG_TEXT_PP(argno));

	if (strcmp(given, "waiting") != 0 && strcmp(given, "unfinished") != 0)
		raise_invalid(errmsg("invalid value \"%s\" for skip_while", excerpt(given)),
					  errhint("Valid values are waiting and unfinished."));
	return given;
}

/* 0 unless it is between 1 and most. */
double
number_of(Jsonb *options, Option option, int64 most)
{
	const double number = json_float_of(jsonb_member(options, fields[option].name));

	return number >= 1 && number <= (double) most ? number : 0;
}

bool
has_word(Jsonb *options, Option option, const char *word)
{
	return name_view(jsonb_string(options, fields[option].name)) == word;
}

} // namespace

Jsonb *
rule_options_argument(FunctionCallInfo fcinfo, int argno)
{
	LOCAL_FCINFO(given, option_count);
	Jsonb *stored = nullptr;

	if (!has_argument(fcinfo, argno))
		return nullptr;

	Jsonb *object = PG_GETARG_JSONB_P(argno);
	const auto has = [&](Option option) { return !given->args[option].isnull; };
	const auto store = [&](Option option, const char *json) { stored = jsonb_with(stored, fields[option].name, json); };

	if (!JB_ROOT_IS_OBJECT(object))
		raise_invalid(errmsg("options must be a JSON object"),
					  errhint("For example: '{\"priority\": \"low\", \"skip_while\": \"waiting\"}'."));
	InitFunctionCallInfoData(*given, nullptr, option_count, InvalidOid, nullptr, nullptr);
	json_fields_read(&object->root, fields, given->args, "option");
	if (has(opt_priority))
		store(opt_priority, json_string(priority_text(priority_argument(given, opt_priority))));
	if (has(opt_ttl))
		store(opt_ttl, psprintf("%.15g", (double) ttl_argument(given, opt_ttl) / USECS_PER_SEC));
	if (has(opt_max_attempts))
		store(opt_max_attempts, psprintf("%d", max_attempts_argument(given, opt_max_attempts)));
	if (has(opt_skip_while))
		store(opt_skip_while, json_string(skip_while_argument(given, opt_skip_while)));
	if (has(opt_dedup_key))
		store(opt_dedup_key, json_string(name_to_cstring(name_argument(given, opt_dedup_key, "dedup_key"))));
	if (has(opt_type))
		store(opt_type, json_string(name_to_cstring(type_argument(given->args[opt_type]))));
	return stored;
}

RuleOptions
rule_options_of(const RuleRow *rule)
{
	RuleOptions options = {};

	if (rule->nulls[rule_col_options])
		return options;

	Jsonb *stored = DatumGetJsonbP(rule->values[rule_col_options]);

	options.priority = priority_medium;
	for (int16 priority : {priority_low, priority_high})
		if (has_word(stored, opt_priority, priority_text(priority)))
			options.priority = priority;
	options.ttl = (int64) std::rint(number_of(stored, opt_ttl, max_ttl / USECS_PER_SEC) * USECS_PER_SEC);
	options.max_attempts = (int32) number_of(stored, opt_max_attempts, max_attempts_limit);
	if (has_word(stored, opt_skip_while, "waiting"))
		options.skip_while = SkipWhile::waiting;
	if (has_word(stored, opt_skip_while, "unfinished"))
		options.skip_while = SkipWhile::unfinished;
	if (const Name key = jsonb_string(stored, fields[opt_dedup_key].name); key.data != nullptr)
		options.dedup_hash = dedup_hash_of(key);
	options.type = jsonb_string(stored, fields[opt_type].name);
	return options;
}

} // namespace queen
