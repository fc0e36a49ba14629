/*
 * fan_in.cpp: reading queen.job_news. See fan_in.h.
 *
 * Raises. Locks: the news, and those of news_batch.cpp, without waiting. Runs in the pulse and in backends.
 */
#include "workqueue/flows/fan_in.h"

#include "server/clock.h"
#include "server/memory/row_context.h"
#include "server/processes/agenda.h"
#include "server/processes/loading.h"
#include "server/settings.h"
#include "workqueue/flows/news_batch.h"

namespace queen
{

namespace
{

/* After a batch, news gather for so long, and commits wake nobody. */
constexpr int64 batch_pause = 15 * 1000;

/* News that were put off more often wait for a long transaction. */
constexpr int16 brief_tries = 3;

constinit core::Micros due = core::never;
constinit bool is_pausing = false;

struct NewsPass
{
	TimestampTz first = DT_NOEND; /* of all that it saw */
	TimestampTz left = DT_NOEND;  /* the first that it did not apply, and that others will apply soon */
	bool has_applied;
	bool is_full;
};

/* Timers must not wait for VACUUM FULL and its like. */
bool
try_to_lock(std::initializer_list<Table> tables)
{
	for (const Table table : tables)
		if (!ConditionalLockRelationOid(table_oid(table), RowExclusiveLock))
			return false;
	return true;
}

/* Apply a batch of the news for which wants(news, slot) is true. */
template <typename Wants>
NewsPass
read_news(TimestampTz from, Wants wants)
{
	NewsPass pass = {};
	NewsBatch batch;
	IndexScan scan;

	job_news_open(&scan, RowExclusiveLock);
	for (index_scan_start(&scan, {{key_from, from}}); !pass.is_full && index_scan_next(&scan);)
	{
		const JobNews news = job_news_read(scan.slot);

		pass.first = Min(pass.first, news.due_at);
		if (!wants(news, scan.slot) || !delete_row_unless_locked(scan.table, &scan.slot->tts_tid, scan.snapshot))
		{
			if (news.tries <= brief_tries)
				pass.left = Min(pass.left, news.due_at);
			continue;
		}
		if (!pass.has_applied)
			news_batch_open(&batch);
		pass.has_applied = true;
		news_batch_apply(&batch, news);
		pass.is_full = batch.is_full();
	}
	if (pass.has_applied)
		news_batch_close(&batch);
	index_scan_close(&scan);
	return pass;
}

/* Those that are due too far ahead were appended before the clock was set back. */
bool
is_due(const JobNews &news)
{
	const int64 ahead = news.due_at - GetCurrentTimestamp();

	return news.tries == 0 || ahead <= 0 || ahead > max_news_delay;
}

core::Micros
pause_for(int64 time)
{
	agenda_here()->has_job_news = is_pausing = true;
	return due = time == 0 ? 0 : monotonic_now() + time;
}

} // namespace

core::Micros
fan_in_task(core::Micros)
{
	const MarkKey mark = job_news_mark();
	bool has_tables = false;
	MarkedScan marked;

	agenda_here()->has_job_news = is_pausing = false;
	if (!try_to_lock({Table::job_news}))
		return pause_for(max_news_delay);
	marked_scan_begin(&marked, &mark);

	const NewsPass pass = read_news(marked.from, [&](const JobNews &news, TupleTableSlot *) {
		marked_scan_reached(&marked);
		has_tables =
			has_tables || try_to_lock({Table::queues, Table::dead_letters, Table::messages, Table::job_keys,
									   Table::finished_jobs, Table::job_attempts, Table::job_steps, Table::job_links});
		return has_tables && is_due(news);
	});

	/* it stays below what this transaction has deleted, where fan_in_settle and the pass after a rollback will look */
	marked_scan_end(&marked, pass.first);
	if (pass.has_applied)
		return pause_for(pass.is_full ? 0 : batch_pause);
	if (pass.first == DT_NOEND)
		return due = core::never;
	if (!has_tables)
		return pause_for(max_news_delay);
	return due = monotonic_now() + std::clamp<int64>(pass.first - GetCurrentTimestamp(), batch_pause, max_news_delay);
}

bool
fan_in_has_news()
{
	return !is_pausing && agenda_here()->has_job_news;
}

core::Micros
fan_in_due()
{
	return agenda_here()->has_job_news ? monotonic_now() : due;
}

void
fan_in_settle()
{
	/* In a busy database there are always later news. Wait a little for those, which the earlier ones may have caused. */
	constexpr int later_naps = 200;
	constexpr int nap_ms = 2;

	const MarkKey mark = job_news_mark();
	const TimestampTz began = GetCurrentTimestamp();
	const core::Micros end = monotonic_now() + Max(setting_flush_timeout, 1000) * INT64CONST(1000);
	MemoryContext per_pass = AllocSetContextCreate(CurrentMemoryContext, "queen news", ALLOCSET_DEFAULT_SIZES);
	const auto wants = [&](const JobNews &news, TupleTableSlot *slot) {
		if (row_is_own(slot))
			return news.tries <= brief_tries && is_due(news);
		/* our transaction may last long, and would hold up the flows of others */
		return !agenda_is_served() && (news.due_at <= began + max_news_delay || news.due_at > GetCurrentTimestamp()) &&
			   loading_hold_off();
	};

	NewsPass pass = {};

	for (int naps = 0;;)
	{
		/* the mark stays below all that this transaction has deleted */
		const TimestampTz from = pass.is_full ? pass.first : marked_scan_peek(&mark);

		CHECK_FOR_INTERRUPTS();
		with_row_context(per_pass, [&] { pass = read_news(from, wants); });
		if (pass.has_applied)
			continue;
		if (pass.left == DT_NOEND || !agenda_is_served() || monotonic_now() >= end ||
			(pass.left > began && ++naps > later_naps))
			break;
		(void) WaitLatch(nullptr, WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, nap_ms, PG_WAIT_EXTENSION);
	}
	MemoryContextDelete(per_pass);
}

} // namespace queen
