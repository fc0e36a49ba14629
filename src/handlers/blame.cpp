/*
 * blame.cpp: see blame.h and README.md.
 *
 * Raises only for a lack of memory. Locks: that of the handlers' slots. Runs in handlers' processes and backends.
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
hash_of_code(int64 handler, const ErrorData *error)
{
	return hash_bytes_uint32_extended((uint32) error->sqlerrcode, (uint64) handler);
}

uint64
hash_of_error(int64 handler, const ErrorData *error)
{
	const std::string_view text = error->message != nullptr ? error->message : "";

	return hash_bytes_extended((const unsigned char *) text.data(), (int) text.size(), hash_of_code(handler, error));
}

void
believe(int64 handler, const ErrorData *error)
{
	handler_mark_set(hash_of_code(handler, error));
	handler_mark_set(hash_of_error(handler, error));
}

/* Once a call has set a custom setting, the session shows it as empty instead of null, and nothing can remove it. */
bool
has_leftover_settings()
{
	return std::ranges::any_of(all_settings(), [](const config_generic *setting) {
		return (setting->flags & GUC_CUSTOM_PLACEHOLDER) != 0 && setting->source == PGC_S_DEFAULT;
	});
}

bool
is_raised_in(const ErrorData *error, std::initializer_list<std::string_view> files)
{
	return error->filename != nullptr && std::ranges::any_of(files, [&](std::string_view file) {
			   return std::string_view(error->filename).starts_with(file);
		   });
}

/* By the error alone. */
Blame
blame_by_error(const ErrorData *error)
{
	const int code = error->sqlerrcode;
	const int category = ERRCODE_TO_CATEGORY(code);

	/* a library that does not match the server raises an internal error */
	if (is_raised_in(error, {"dfmgr.c"}) && std::string_view(error->funcname) != "check_restricted_library_name")
		return Blame::server;
	/* this is also the code for a file's permissions, and for a file system that has become read-only */
	if (code == ERRCODE_INSUFFICIENT_PRIVILEGE && is_raised_in(error, {"md.c"}))
		return Blame::server;
	/* quotas and temp_file_limit are the role's own, and a message may name a file that is not there */
	if ((category != ERRCODE_INSUFFICIENT_RESOURCES && category != ERRCODE_SYSTEM_ERROR) ||
		code == ERRCODE_CONFIGURATION_LIMIT_EXCEEDED ||
		(category == ERRCODE_SYSTEM_ERROR && is_raised_in(error, {"copy", "genfile.c", "be-fsstubs.c", "file_fdw.c"})))
		return Blame::message;
	return is_raised_in(error, {"md.c", "disk_reserve.cpp"}) ? Blame::server : Blame::doubtful;
}

uint64
hash_of_message(const BatchItem &item, int64 handler, Blame blame)
{
	return hash_bytes_extended(item.id.data, UUID_LEN, (uint64) handler + (uint64) blame);
}

/* It is the message's own trouble if that comes again, although another call has succeeded since. */
bool
is_own_trouble(const HandlerRun *run, const BatchItem &item)
{
	const uint64 hash = hash_of_message(item, run->row.id, Blame::doubtful);
	const core::Micros first_at = handler_mark_time(hash);

	if (first_at == 0)
		handler_mark_set(hash);
	return first_at != 0 && run->succeeded_at > first_at;
}

} // namespace

void
blame_note_call(HandlerRun *run, const ErrorData *error)
{
	if (error == nullptr)
		run->succeeded_at = monotonic_now();
	if (my_handler_slot == nullptr || first_call_at != 0)
		return;
	first_call_at = monotonic_now();
	if (error != nullptr)
		believe(run->row.id, error);
}

Blame
blame_for(const HandlerRun *run, const ErrorData *error, const Batch *batch, BatchItems items)
{
	const int64 handler = run->row.id;
	const Blame blame = blame_by_error(error);

	/* smaller calls show whether one message is the cause */
	if (blame == Blame::server || (blame == Blame::doubtful && items.size() == 1 && !is_own_trouble(run, items[0])))
		return blame;
	if (my_handler_slot == nullptr || items.size() > 1 || !(batch->has_last_attempt || has_leftover_settings()))
		return Blame::message;

	const uint64 suspect = hash_of_message(items[0], handler, Blame::session) + (uint64) items[0].attempt;
	/* an outage may give each message an error of its own, and a retry is not worth a process for each */
	const core::Micros proven_at =
		handler_mark_time(batch->has_last_attempt ? hash_of_error(handler, error) : hash_of_code(handler, error));
	const core::Micros suspected_at = handler_mark_time(suspect);

	if (proven_at != 0 && monotonic_now() - proven_at < proof_time)
		return Blame::message;
	/* other messages may get ahead of it in each new process */
	if (suspected_at != 0 && suspected_at < first_call_at)
	{
		believe(handler, error);
		return Blame::message;
	}
	handler_mark_set(suspect);
	/* or each of the other old sessions might try it first */
	handler_slots_end_like_mine();
	return Blame::session;
}

} // namespace queen
