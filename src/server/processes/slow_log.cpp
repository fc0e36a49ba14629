/*
 * slow_log.cpp: leaving waits out of the log of slow statements. See slow_log.h.
 *
 * Moving the statement's start would do, too, but would change statement_timestamp() under a running query.
 *
 * Never raises. No locks. Runs in backends.
 */
#include "server/processes/slow_log.h"

#include <string_view>
#include <utility>

namespace queen
{

namespace
{

constinit emit_log_hook_type log_hook_before = nullptr;
constinit TimestampTz excused_statement = 0; /* its start */
constinit int64 excused_time = 0;

/* Would the line be there without the waits? */
bool
is_logged_anyway(const ErrorData *line)
{
	const int64 worked_ms = (GetCurrentTimestamp() - excused_statement - excused_time) / 1000;
	const auto reaches = [&](long limit) { return limit >= 0 && worked_ms >= limit; };

	if (strcmp(line->filename, "postgres.c") == 0)
		return log_duration || xact_is_sampled || reaches(log_min_duration_statement) ||
			   reaches(log_min_duration_sample);

	const char *limit = GetConfigOption("auto_explain.log_min_duration", true, false);

	return strcmp(line->filename, "auto_explain.c") != 0 || limit == nullptr || reaches(strtol(limit, nullptr, 10));
}

} // namespace

extern "C"
{
static void
queen_slow_log(ErrorData *line)
{
	if (excused_statement == GetCurrentStatementStartTimestamp() && line->elevel < ERROR && line->filename != nullptr &&
		line->message_id != nullptr && std::string_view(line->message_id).starts_with("duration: ") &&
		!is_logged_anyway(line))
		line->output_to_server = false;
	else if (log_hook_before != nullptr)
		log_hook_before(line);
}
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
		excused_time = 0;
	excused_statement = GetCurrentStatementStartTimestamp();
	excused_time += slept;
}

} // namespace queen
