/*
 * worker_rules.cpp: the cron rules that a worker declares, as a set. README.md says which release prevails.
 *
 * Raises. Locks: the rules that it declares or deletes, without waiting. Runs in backends.
 */

#include "admin/worker_declaration.h"
#include "queue/node.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/sql_call.h"
#include "server/clock_steps.h"
#include "server/rights/rights.h"
#include "timer_store/timer_rules.h"

namespace queen
{

namespace
{

/* After a restart, the workers of all releases are back in the roster within this time. */
constexpr int64 roll_call = 15 * USECS_PER_SEC;

/* In the order of the arguments of queen.declare_cron, and then one of its options. */
constexpr JsonField rule_fields[] = {{"queue", TEXTOID},	 {"name", TEXTOID},		{"cron", TEXTOID},
									 {"message", JSONBOID},	 {"timezone", TEXTOID}, {"misfire", TEXTOID},
									 {"partition", TEXTOID}, {"headers", JSONBOID}, {"key", TEXTOID},
									 {"options", JSONBOID},	 {"payload", BYTEAOID}, {"type", TEXTOID}};

struct Rule : RuleName
{
	NullableDatum fields[lengthof(rule_fields)];
	BucketState bucket;
};

struct RuleSet
{
	Declaration *declaration;
	std::string_view prefix; /* an owner's rules have this at the start of their names, and these headers */
	Jsonb *headers;
	LocalArray<Rule> rules;
	LocalArray<const QueueFilter *> newer; /* the queues of each living worker of a newer release */
};

uint64
hash_of(NullableDatum field, uint64 seed)
{
	const std::string_view bytes = field.isnull ? "" : varlena_bytes(field.value);

	return hash_bytes_extended((const unsigned char *) bytes.data(), (int) bytes.size(), seed) | 1;
}

bool
is_own(const RuleSet *set, Name name, NullableDatum headers)
{
	return name_view(name).starts_with(set->prefix) &&
		   (set->headers == nullptr ||
			(!headers.isnull &&
			 DatumGetBool(DirectFunctionCall2(jsonb_contains, headers.value, JsonbPGetDatum(set->headers)))));
}

Rule
read_rule(Jsonb *given)
{
	Rule rule;
	auto &[queue, name, cron, message, timezone, misfire, partition, headers, key, options, payload, type] =
		rule.fields;

	json_object_read(given, "an element of rules", rule_fields, rule.fields);
	if (!type.isnull)
		options = {
			JsonbPGetDatum(jsonb_with(json_field_jsonb(options), "type", json_string(TextDatumGetCString(type.value)))),
			false};
	rule.queue = json_field_name(queue, "queue");
	rule.name = json_field_name(name, "name");
	rule.bucket = node_bucket_state(rule.queue, partition.isnull ? name_from_cstring("Default")
																 : json_field_name(partition, "partition"));
	return rule;
}

/* A release is as old as the first of its workers that the roster remembers, so restarting one does not make it new. */
void
find_newer(RuleSet *set)
{
	RosterEntry *worker = &set->declaration->worker;
	WorkerProfile *profile = &worker->profile;
	const LocalArray<RosterEntry> others = roster_read();
	const auto is_rival = [&](const RosterEntry &other) {
		return other.profile.cron_owner == profile->cron_owner && other.role == worker->role &&
			   memcmp(&other.tenant, &worker->tenant, UUID_LEN) == 0;
	};
	const TimestampTz now = GetCurrentTimestamp();

	profile->released_at = set->declaration->is_repeat ? profile->started_at : now;
	for (const RosterEntry &other : others)
		if (is_rival(other) && other.profile.cron_release == profile->cron_release &&
			other.last_call > now - 10 * USECS_PER_MINUTE)
			profile->released_at = Min(profile->released_at, other.profile.released_at);
	for (const RosterEntry &other : others)
		if (is_rival(other) && other.key != worker->key && other.is_alive(now) &&
			other.profile.cron_release != profile->cron_release && other.profile.released_at > profile->released_at &&
			!is_from_future(other.last_call, now))
			set->newer.append(&other.profile.cron_queues);
}

bool
is_left_to_others(const RuleSet *set, Name queue)
{
	Declaration *declaration = set->declaration;
	const RosterEntry *worker = &declaration->worker;
	const bool is_rejoining = worker->profile.released_at < worker->first_call &&
							  GetCurrentTimestamp() < worker->first_call + roll_call &&
							  !is_from_future(worker->first_call);
	/* without a roster, nobody can tell whether it is still the newest */
	const bool is_left =
		(declaration->is_repeat && (is_rejoining || worker->first_call == 0)) ||
		std::ranges::any_of(set->newer, [&](const QueueFilter *queues) { return queues->may_have(queue); });

	declaration->has_deferred |= is_left;
	return is_left;
}

void
declare_rule(const RuleSet *set, const Rule *rule)
{
	const auto argument = [&](int i) { return SqlArgument{rule_fields[i].type, rule->fields[i].value}; };
	const char *verdict = sql_call(
		"SELECT verdict FROM queen.declare_cron($1, $2, $3, CASE WHEN $11 IS NULL THEN coalesce($4, 'null') ELSE $4 END,"
		" coalesce($5, 'UTC'), coalesce($6, 'once'), coalesce($7, 'Default'), $8, $9, $10, $11)",
		{argument(0), argument(1), argument(2), argument(3), argument(4), argument(5), argument(6), argument(7),
		 argument(8), argument(9), argument(10)});

	set->declaration->is_unfinished |= strcmp(verdict, "too_late") == 0;
}

LocalArray<Name>
obsolete_rules(const RuleSet *set, Name queue)
{
	Snapshot snapshot = register_latest_snapshot();
	LocalArray<Name> names = {};
	RuleTable table;
	IndexScan scan;

	rule_table_open(&table, AccessShareLock);
	named_scan_start(&scan, &table, snapshot, setting_tenant(), queue, {nullptr, 0});
	while (index_scan_next(&scan))
	{
		const Name name = keyed_row_key(scan.slot);
		const auto is_this = [&](const Rule &rule) {
			return rule.bucket != BucketState::foreign && name_view(rule.queue) == name_view(queue) &&
				   name_view(rule.name) == name_view(name);
		};

		if (is_own(set, name,
				   {slot_datum(scan.slot, rule_col_headers), slot_attisnull(scan.slot, rule_col_headers + 1)}) &&
			std::ranges::none_of(set->rules, is_this))
			names.append(name_from_cstring(name_to_cstring(name)));
	}
	index_scan_close(&scan);
	rule_table_close(&table);
	UnregisterSnapshot(snapshot);
	return names;
}

/* A role that may not delete rules has not declared any. */
void
prune(const RuleSet *set, Name queue)
{
	if (!OidIsValid(grantee_for("unschedule_cron", Right::producer, queue)))
		return;
	for (const Name name : obsolete_rules(set, queue))
		(void) declaration_try(set->declaration, {queue, name}, [&] {
			const char *verdict = sql_call("SELECT queen.unschedule_cron($1, $2)",
										   {{TEXTOID, name_datum(queue)}, {TEXTOID, name_datum(name)}});

			set->declaration->is_unfinished |= strcmp(verdict, "too_late") == 0;
			if (strcmp(verdict, "cancelled") == 0)
				set->declaration->removed.append({queue, name});
		});
}

/* A codec may encode the same message differently each time. */
uint64
release_of(NullableDatum rules)
{
	uint64 hash = 1;

	for (Jsonb *rule : json_array_read(json_field_jsonb(rules), "rules"))
	{
		JsonbValue *given = jsonb_member(rule, "message");
		Jsonb *message = given != nullptr ? JsonbValueToJsonb(given) : nullptr;

		if (message != nullptr && JB_ROOT_IS_OBJECT(message) && jsonb_member(message, "queen_codec") != nullptr)
			rule = jsonb_without(rule, "message");
		hash = hash_of({JsonbPGetDatum(rule), false}, hash);
	}
	return hash;
}

} // namespace

void
declaration_set_rules(Declaration *declaration, Jsonb *cron)
{
	constexpr JsonField cron_fields[] = {{"prefix", TEXTOID}, {"headers", JSONBOID}, {"rules", JSONBOID}};
	NullableDatum fields[lengthof(cron_fields)];
	const auto &[prefix, headers, rules] = fields;
	WorkerProfile *profile = &declaration->worker.profile;

	json_object_read(cron, "cron", cron_fields, fields);

	RuleSet set = {declaration, prefix.isnull ? "" : varlena_bytes(prefix.value), json_field_jsonb(headers)};

	if (set.prefix.empty() && (set.headers == nullptr || JB_ROOT_COUNT(set.headers) == 0))
		raise_invalid(errmsg("cron needs a prefix or headers"),
					  errdetail("They tell the worker's own rules from others, which it must not delete."));
	if (rules.isnull)
		raise_null_argument("rules");
	for (Jsonb *element : json_array_read(json_field_jsonb(rules), "rules"))
		profile->cron_queues.add(set.rules.append(read_rule(element))->queue);
	for (const Name queue : declaration->work_queues)
		profile->cron_queues.add(queue);
	profile->cron_owner = hash_of(headers, hash_of(prefix, 0));
	profile->cron_release = release_of(rules);
	find_newer(&set);
	for (const Rule &rule : set.rules)
	{
		if (rule.bucket == BucketState::foreign || is_left_to_others(&set, rule.queue))
			continue;
		if (rule.bucket == BucketState::frozen)
			declaration->is_unfinished = true;
		else
			(void) declaration_try(declaration, {rule.queue, rule.name}, [&] { declare_rule(&set, &rule); });
	}
	for (const Name queue : declaration->work_queues)
		if (!is_left_to_others(&set, queue))
			prune(&set, queue);
}

} // namespace queen
