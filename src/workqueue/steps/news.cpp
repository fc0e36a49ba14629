/*
 * news.cpp: rows of queen.job_news, and the wakeups at a commit. See news.h.
 *
 * Raises, except in the participant. Locks: only tables. Runs in backends and workers.
 */
#include "workqueue/steps/news.h"

#include "server/calls/uuids.h"
#include "server/clock.h"
#include "server/processes/agenda.h"
#include "server/settings.h"

namespace queen
{

namespace
{

/* Columns of queen.job_news, from 0. */
enum NewsColumn : int
{
	col_due_at,
	col_serial,
	col_queue_id,
	col_job_id,
	col_topic,
	col_tries,
	col_from_id,
	col_from_step,
	news_cols,
};

/* A rollback to a savepoint changes none of these, and so causes a needless wakeup. */
constinit bool has_news = false;
constinit Oid ended_in = InvalidOid;
constinit int64 ended_ids[1024] = {};
constinit Size ended_count = 0; /* beyond the array: all waiters are woken */

int64
random_part(const core::Uuid &id)
{
	int64 part;

	memcpy(&part, id.bytes + sizeof(part), sizeof(part));
	return part;
}

void
wake_pulse(Agenda *agenda)
{
	/* We write the flag and then read attendant; one that leaves does the reverse, so one of us sees the other. */
	if (agenda->has_job_news.exchange(true))
		return;
	if (const int32 attendant = agenda->attendant; attendant != 0)
		SetLatch(&ProcGlobal->allProcs[attendant - 1].procLatch);
	else
		agenda_request(agenda, WorkerKind::pulse);
}

void
wake_waiters(const Agenda *agenda, Size count)
{
	std::atomic_thread_fence(std::memory_order_seq_cst);
	if (const core::Micros until = agenda->jobs_awaited_until; until == 0 || until < monotonic_now())
		return;
	if (count > lengthof(ended_ids))
		return gates_tell_event(gate_key(News::job_end, ended_in, 0));
	for (const int64 id : std::span(ended_ids, count))
		gates_tell_all(gate_key(News::job_end, ended_in, id));
}

void
ended(bool committed)
{
	const bool had_news = std::exchange(has_news, false);
	const Size count = std::exchange(ended_count, 0);
	Agenda *agenda = committed && (had_news || count > 0) ? agenda_here() : nullptr;

	if (agenda != nullptr && had_news)
		wake_pulse(agenda);
	if (agenda != nullptr && count > 0)
		wake_waiters(agenda, count);
}

} // namespace

const TransactionParticipant job_news_participant = {.ended = ended};

void
job_news_append(const JobNews &news)
{
	const int16 tries = Min(news.tries, 10);
	const TimestampTz due_at =
		GetCurrentTimestamp() + (tries == 0 ? 0 : Min(INT64CONST(5000) << tries, max_news_delay));
	Relation table = open_table(Table::job_news, RowExclusiveLock);
	Datum values[news_cols] = {TimestampTzGetDatum(due_at),		  Int64GetDatum(next_id(Sequence::message_orders)),
							   Int64GetDatum(news.job.queue_id),  uuid_to_datum(news.job.id),
							   Int16GetDatum((int16) news.topic), Int16GetDatum(tries)};
	bool nulls[news_cols] = {};

	uuid_store_unless_nil(news.from_id, values, nulls, col_from_id);
	nulls[col_from_step] = news.from_step == nullptr;
	if (news.from_step != nullptr)
		values[col_from_step] = CStringGetTextDatum(news.from_step);
	insert_row(table, news_cols, values, nulls);
	table_close(table, NoLock);
	job_news_announce(due_at);
}

void
job_news_open(IndexScan *scan, LOCKMODE mode, Snapshot snapshot)
{
	index_scan_open(scan, Table::job_news, {col_due_at + 1, col_serial + 1}, mode, snapshot);
}

MarkKey
job_news_mark()
{
	/* the cleaner has the marks 0 and 1 */
	return {own_install_id(), 0, 2, MarkedIndex::expiry};
}

JobNews
job_news_read(TupleTableSlot *slot)
{
	slot_getallattrs(slot);
	return {(NewsTopic) DatumGetInt16(slot_datum(slot, col_topic)),
			{slot_int8(slot, col_queue_id), uuid_from_datum(slot_datum(slot, col_job_id))},
			uuid_or_nil(slot->tts_values, slot->tts_isnull, col_from_id),
			slot_cstring(slot, col_from_step),
			DatumGetInt16(slot_datum(slot, col_tries)),
			slot_int8(slot, col_due_at)};
}

void
job_news_announce(TimestampTz due_at)
{
	const MarkKey mark = job_news_mark();

	scan_mark_note_inserted(&mark, due_at, 0, 0);
	has_news = true;
}

void
job_end_announce(Oid install_id, const core::Uuid *id)
{
	ended_in = install_id;
	if (id != nullptr && ended_count < lengthof(ended_ids))
		ended_ids[ended_count++] = random_part(*id);
	else
		ended_count = lengthof(ended_ids) + 1;
}

void
job_end_listen(const core::Uuid &id)
{
	const WaitFor gates = {
		{}, gate_key(News::job_end, own_install_id(), random_part(id)), gate_key(News::job_end, own_install_id(), 0)};
	/* unlike a count of waiters, this needs no cleanup after an error */
	const core::Micros until = monotonic_now() + (int64) setting_wait_poll_interval * 1000 + USECS_PER_MINUTE;

	if (Agenda *agenda = agenda_here())
		for (core::Micros before = agenda->jobs_awaited_until; before < until;)
			(void) agenda->jobs_awaited_until.compare_exchange_weak(before, until);
	(void) gates_enter(&gates);
}

} // namespace queen
