/*
 * slow_log.cpp: leaving waits out of the log of slow statements. See client.h.
 *
 * Moving the statement's start would do, too, but would change statement_timestamp() under a running query.
 *
 * Raises for memory only. No locks. Runs in backends.
 */
#include "server/processes/client.h"

namespace queen
{

namespace
{

constexpr std::string_view duration_prefix = "duration: ";

constinit emit_log_hook_type log_hook_before = nullptr;
constinit TimestampTz excused_statement = 0; /* its start */
constinit int64 excused_time = 0;
constinit Portal excused_portal = nullptr; /* of a query, until it is freed */

/* In a transaction, the extended protocol ends a query only when the next statement has begun. */
bool
is_ending_excused_query()
{
	return excused_portal != nullptr && excused_portal->queryDesc == nullptr && excused_portal->holdStore == nullptr;
}

/* Would a line with a duration be there without the waits? */
bool
is_logged_anyway(const ErrorData *line)
{
	const bool is_current = excused_statement == GetCurrentStatementStartTimestamp();
	int64 worked_ms = (GetCurrentTimestamp() - excused_statement - excused_time) / 1000;
	const auto reaches = [&](long limit) { return limit >= 0 && worked_ms >= limit; };

	if (strcmp(line->filename, "postgres.c") == 0)
		return !is_current || log_duration || xact_is_sampled || reaches(log_min_duration_statement) ||
			   (log_statement_sample_rate > 0 && reaches(log_min_duration_sample));

	const char *limit = GetConfigOption("auto_explain.log_min_duration", true, false);

	if (strcmp(line->filename, "auto_explain.c") != 0 || limit == nullptr)
		return true;
	if (is_ending_excused_query())
		worked_ms = Max(strtoll(line->message + duration_prefix.size(), nullptr, 10) - excused_time / 1000, 0);
	else if (!is_current)
		return true;
	return reaches(strtol(limit, nullptr, 10));
}

void
note_portal()
{
	if (ActivePortal == nullptr || ActivePortal->queryDesc == nullptr || ActivePortal == excused_portal)
		return;

	auto *callback =
		(MemoryContextCallback *) MemoryContextAlloc(ActivePortal->portalContext, sizeof(MemoryContextCallback));

	excused_portal = ActivePortal;
	callback->arg = ActivePortal;
	callback->func = [](void *portal) {
		if (excused_portal == portal)
			excused_portal = nullptr;
	};
	MemoryContextRegisterResetCallback(ActivePortal->portalContext, callback);
}

} // namespace

static void
queen_slow_log(ErrorData *line)
{
	if (line->elevel < ERROR && line->filename != nullptr && line->message_id != nullptr &&
		std::string_view(line->message_id).starts_with(duration_prefix) && !is_logged_anyway(line))
		line->output_to_server = false;
	else if (log_hook_before != nullptr)
		log_hook_before(line);
}

void
slow_log_excuse(int64 slept)
{
	static constinit bool is_installed = false;

	if (!std::exchange(is_installed, true))
	{
		log_hook_before = emit_log_hook;
		emit_log_hook = queen_slow_log;
	}
	if (excused_statement != GetCurrentStatementStartTimestamp())
	{
		excused_time = 0;
		excused_portal = nullptr;
	}
	note_portal();
	excused_statement = GetCurrentStatementStartTimestamp();
	excused_time += slept;
}

} // namespace queen
