/*
 * blame.cpp: see blame.h and README.md.
 *
 * Never raises. Locks: that of the handlers' slots. Runs in handlers' processes and backends.
 */
#include "handlers/blame.h"

#include <algorithm>
#include <string_view>

#include "server/clock.h"
#include "server/processes/handler_slots.h"

namespace queen
{

namespace
{

/* An error that a new session has had is believed for so long, or each burial would cost a process. */
constexpr core::Micros proof_time = USECS_PER_MINUTE;

constinit core::Micros first_call_at = 0;

uint64
hash_of_error(int64 handler, const ErrorData *error)
{
	return hash_bytes_uint32_extended((uint32) error->sqlerrcode, (uint64) handler);
}

bool
is_raised_in(const ErrorData *error, std::initializer_list<std::string_view> files)
{
	return error->filename != nullptr && std::ranges::any_of(files, [&](std::string_view file) {
			   return std::string_view(error->filename).starts_with(file);
		   });
}

bool
is_trouble_of_server(const ErrorData *error)
{
	const int code = error->sqlerrcode;

	/* a library that does not match the server raises an internal error */
	if (is_raised_in(error, {"dfmgr.c"}))
		return code != ERRCODE_INSUFFICIENT_PRIVILEGE;
	/* a message may name a file that is not there */
	if (code == ERRCODE_UNDEFINED_FILE || code == ERRCODE_DUPLICATE_FILE)
		return !is_raised_in(error, {"copy", "genfile.c", "be-fsstubs.c", "file_fdw.c"});
	/* quotas and temp_file_limit are the role's own */
	return (ERRCODE_TO_CATEGORY(code) == ERRCODE_INSUFFICIENT_RESOURCES &&
			code != ERRCODE_CONFIGURATION_LIMIT_EXCEEDED) ||
		   ERRCODE_TO_CATEGORY(code) == ERRCODE_SYSTEM_ERROR;
}

} // namespace

void
blame_note_call(int64 handler, const ErrorData *error)
{
	if (my_handler_slot == nullptr || first_call_at != 0)
		return;
	first_call_at = monotonic_now();
	if (error != nullptr)
		handler_mark_set(hash_of_error(handler, error));
}

Blame
blame_for(int64 handler, const ErrorData *error, const Batch *batch, BatchItems items)
{
	/* fewer messages may fit */
	if (error->sqlerrcode == ERRCODE_OUT_OF_MEMORY)
		return items.size() == 1 ? Blame::memory : Blame::message;
	if (is_trouble_of_server(error))
		return Blame::server;
	if (my_handler_slot == nullptr || items.size() > 1 || !batch->has_last_attempt)
		return Blame::message;

	const uint64 suspect = hash_bytes_extended(items[0].id.data, UUID_LEN, (uint64) handler);
	const core::Micros proven_at = handler_mark_time(hash_of_error(handler, error));
	const core::Micros suspected_at = handler_mark_time(suspect);

	if (proven_at != 0 && monotonic_now() - proven_at < proof_time)
		return Blame::message;
	/* other messages may get ahead of it in each new process */
	if (suspected_at != 0 && suspected_at < first_call_at)
	{
		handler_mark_set(hash_of_error(handler, error));
		return Blame::message;
	}
	handler_mark_set(suspect);
	return Blame::session;
}

} // namespace queen
