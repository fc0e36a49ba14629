/*
 * wait_results.cpp: CALL queen.wait_results().
 *
 * Raises. Commits after each look, and sleeps without a snapshot or a lock. Runs in backends, also on a standby.
 */

#include "message/awaited_queues.h"
#include "server/calls/json_fields.h"
#include "server/calls/result_rows.h"
#include "server/clock.h"
#include "server/memory/containers.h"
#include "server/memory/row_context.h"
#include "server/processes/client.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/settings.h"
#include "server/transactions/shared_flush.h"
#include "wakeup/board.h"
#include "wakeup/waiting.h"
#include "workqueue/results/result_rows.h"

namespace queen
{

namespace
{

/* The results beyond it come with the next call. */
constexpr int max_reply_size = 128 << 20;

/* Only a restore or a superuser writes results without a wakeup. */
constexpr int64 safety_poll = 5 * USECS_PER_SEC;

/* In place of a version. */
constexpr int64 only_failures = -1;

struct AwaitedResult
{
	std::string_view id;
	core::Uuid key;
	uint64 board_key;
	int64 version; /* that the caller has */
	uint32 news;   /* the board's count at the last look */
};

/* The state of a call. */
struct ResultWait
{
	LocalArray<AwaitedResult> awaited;
	uint64 any_key;
	uint32 any_news;
	JsonWriter out;
	MemoryContext per_row;
};

void
read_awaited(ResultWait *wait, FunctionCallInfo fcinfo, Name queue)
{
	require_argument(fcinfo, 1, "ids");
	const auto [ids, nulls, count] = array_elements(PG_GETARG_ARRAYTYPE_P_COPY(1));
	const auto [versions, no_versions, version_count] =
		PG_ARGISNULL(2) ? ArrayElements{nullptr, nullptr, count} : array_elements(PG_GETARG_ARRAYTYPE_P_COPY(2));

	if (version_count != count)
		raise_invalid(errmsg("versions has %d elements, but ids has %d", version_count, count));
	for (int i = 0; i < count; i++)
	{
		CHECK_FOR_INTERRUPTS();
		if (nulls[i])
			raise_null_argument("an element of ids");

		const std::string_view id = varlena_bytes(ids[i]);
		const core::Uuid key = result_key(setting_tenant(), queue, id);

		wait->awaited.append(
			{id, key, result_board_key(&key), versions == nullptr || no_versions[i] ? 0 : DatumGetInt64(versions[i])});
	}
}

bool
has_result_news(const ResultWait *wait)
{
	return board_count(wait->any_key) != wait->any_news ||
		   std::ranges::any_of(wait->awaited,
							   [](const AwaitedResult &it) { return board_count(it.board_key) != it.news; });
}

bool
is_wanted(const ResultRow &row, int64 version)
{
	if (version == only_failures)
		return row.state == ResultState::failed || row.state == ResultState::cancelled;
	return row.written_at != version && row.state != ResultState::gathering;
}

/* Write the results that the caller does not have, and return whether there are any. */
bool
look_at_results(ResultWait *wait, bool at_all)
{
	const uint32 any_news = board_count(wait->any_key);
	LocalArray<const AwaitedResult *> changed = {};
	bool found = false;
	IndexScan scan;

	/* the counts are read before the snapshot is taken */
	at_all |= std::exchange(wait->any_news, any_news) != any_news;
	changed.reserve(1);
	for (AwaitedResult &it : wait->awaited)
		if (const uint32 news = board_count(it.board_key); std::exchange(it.news, news) != news || at_all)
			changed.append(&it);
	results_open(&scan, AccessShareLock);
	PushActiveSnapshot(scan.snapshot);

	const TimestampTz now = GetCurrentTimestamp();

	for (const AwaitedResult *it : changed)
	{
		if (wait->out.text.len > max_reply_size || !index_scan_first(&scan, {&it->key, Name{"", 0}}))
			continue;

		with_row_context(wait->per_row, [&] {
			const ResultRow row = result_read(scan.slot);

			if (row.expires_at > now && is_wanted(row, it->version))
			{
				result_write_json(&wait->out, it->id, row);
				found = true;
			}
		});
	}
	PopActiveSnapshot();
	index_scan_close(&scan);
	pfree(changed.items);
	return found;
}

void
sleep_for_results(const ResultWait *wait, int64 until)
{
	static constinit uint32 sleep_event = 0;

	/* the filter also matches a few other keys */
	for (int64 now = monotonic_now(); now < until; now = monotonic_now())
	{
		board_listen(Listening::beside, false);

		const bool has_news = has_result_news(wait);

		if (!has_news)
			client_sleep((long) ((until - now + 999) / 1000), named_wait_event("QueenWait", &sleep_event));
		board_stop();
		if (has_news)
			return;
	}
}

bool
wait_for_results(ResultWait *wait, int64 timeout)
{
	const int64 deadline = monotonic_now() + timeout;
	const int64 poll = board != nullptr && !RecoveryInProgress()
						   ? safety_poll
						   : (int64) setting_wait_poll_interval * 1000 / first_poll_divisor;
	int64 poll_at = monotonic_now() + poll;
	bool found = false;

	board_filter_clear();
	board_filter_add(wait->any_key);
	for (const AwaitedResult &it : wait->awaited)
		board_filter_add(it.board_key);
	(void) SPI_connect_ext(SPI_OPT_NONATOMIC);
	while (!found && monotonic_now() < deadline)
	{
		SPI_commit();
		transaction_clock_stop();
		sleep_for_results(wait, Min(deadline, poll_at));
		transaction_clock_start();

		const bool is_poll = monotonic_now() >= poll_at;

		if (is_poll)
			poll_at = monotonic_now() + poll;
		found = look_at_results(wait, is_poll);
	}
	SPI_finish();
	return found;
}

} // namespace

/* CALL queen.wait_results(queue, ids, versions, timeout, options, INOUT results) */
SQL_FUNCTION(queen_wait_results)
{
	const Name queue = queue_argument(fcinfo, Right::producer);
	TupleDesc type = result_row_type(fcinfo);
	ResultWait wait = {.any_key = result_board_key(nullptr)};

	require_argument(fcinfo, 3, "timeout");
	json_object_read(json_field_jsonb(fcinfo->args[4]), "options", {}, nullptr, "option");

	int64 timeout = interval_argument(fcinfo, 3, "timeout", 0, max_wait);

	if (timeout > 0)
		guard_procedure(fcinfo, "queen.wait_results()",
						"It commits before it sleeps: CALL it on its own, or with a timeout of 0.");
	if (StatementTimeout > 0)
		timeout = Min(timeout, (int64) StatementTimeout * 1000 / 2);
	read_awaited(&wait, fcinfo, queue);
	queue_note_awaited(queue, timeout);
	wait.per_row = AllocSetContextCreate(CurrentMemoryContext, "queen results", ALLOCSET_DEFAULT_SIZES);
	wait.out.begin('[');
	if (look_at_results(&wait, true) || (timeout > 0 && wait_for_results(&wait, timeout)))
		flush_commits_of_others();
	wait.out.close(']');
	MemoryContextDelete(wait.per_row);
	return make_row(type, {datum_cell(wait.out.finish())});
}

} // namespace queen
