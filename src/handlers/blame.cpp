/*
 * blame.cpp: see blame.h and README.md.
 *
 * Never raises. Locks: that of the handlers' slots. Runs in handlers' processes and backends.
 */
#include "handlers/blame.h"

#include <algorithm>
#include <string_view>
#include <utility>

#include "server/processes/handler_slots.h"

namespace queen
{

namespace
{

constinit bool has_called = false;

/* An error that does not come from this session's age. Others like it are believed, or each burial would cost a process. */
constinit std::pair<int64, int> proven_error = {};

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
	if (!std::exchange(has_called, true) && error != nullptr)
		proven_error = {handler, error->sqlerrcode};
}

Blame
blame_for(int64 handler, const ErrorData *error, const Batch *batch, BatchItems items)
{
	/* fewer messages may fit */
	if (error->sqlerrcode == ERRCODE_OUT_OF_MEMORY)
		return items.size() == 1 ? Blame::memory : Blame::message;
	if (is_trouble_of_server(error))
		return Blame::server;
	if (my_handler_slot == nullptr || items.size() > 1 || !batch->has_last_attempt ||
		proven_error == std::pair(handler, error->sqlerrcode))
		return Blame::message;
	/* other messages may always get ahead of it in a new process */
	if (handler_is_newer_than_suspect(&items[0].id))
	{
		proven_error = {handler, error->sqlerrcode};
		return Blame::message;
	}
	handler_note_suspect(&items[0].id);
	return Blame::session;
}

} // namespace queen
