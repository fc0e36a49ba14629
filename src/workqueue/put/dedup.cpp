/*
 * dedup.cpp: deduplication in work queues. See dedup.h.
 *
 * A key's row names the last message that was added with it. Consumers do not touch that row: a producer looks up what
 * has become of the message.
 *
 * Raises. Locks: see key_holder.cpp. Runs in backends and workers.
 */
#include "workqueue/put/dedup.h"

#include "message/dead_letters.h"
#include "message/headers.h"
#include "message/type_header.h"
#include "server/calls/json.h"
#include "server/calls/uuids.h"
#include "server/processes/clock_history.h"
#include "server/tables/expired_rows.h"
#include "server/transactions/timed_wait.h"
#include "workqueue/end/cleaner.h"
#include "workqueue/end/ending.h"
#include "workqueue/put/key_holder.h"
#include "workqueue/put/survivor.h"
#include "workqueue/rows/keys.h"
#include "workqueue/rows/receipts.h"

namespace queen
{

constinit BareKeyHook bare_key_hook = nullptr;

namespace
{

/* How long revivals, which lock keys in no fixed order, wait for producers, in milliseconds. */
constexpr int revival_patience = 1000;

/* The key of a job that was enqueued earlier. Its window does not begin again. */
JobKey
key_of_existing(const core::Uuid &hash, const core::Uuid &id)
{
	return {hash, id, job_id_time(id)};
}

bool
is_in_window(const QueueOptions *options, const JobKey &key)
{
	return key.enqueued_at + options->dedup_window > GetCurrentTimestamp();
}

/* Does a job in a delay start before its own expiry, or that of a duplicate that is merged into it? */
bool
starts_in_time(const PutTarget *target, const KeyHolder *earlier, const WorkMessage *merged)
{
	const MessageRow *row = &earlier->row;
	const bool is_hurried = merged != nullptr && merged->priority > row->priority;
	const TimestampTz start =
		Max(earlier->not_before, is_hurried || message_is_waiting(row, target->now) ? 0 : row->visible_at);

	return start < (merged != nullptr ? expiry_of_duplicate(target, merged) : row->expires_at);
}

/* A consumer whose lease has ended may still be at work, and may still complete the job. */
bool
may_be_running(const KeyHolder *earlier)
{
	return earlier->fate == Fate::running || (earlier->fate == Fate::retrying && message_has_receipt(&earlier->row));
}

bool
is_duplicate(const PutTarget *target, const KeyHolder *earlier, DuplicateJob action, const WorkMessage *message)
{
	const QueueOptions *options = &target->queue.options;
	const Fate fate = earlier->fate;

	/* if this delivery fails, there will be no other */
	if (fate == Fate::running && action != DuplicateJob::replace && earlier->row.expires_at <= target->now)
		return false;
	if (fate == Fate::retrying && action != DuplicateJob::replace &&
		!starts_in_time(target, earlier, action == DuplicateJob::drop ? message : nullptr))
		return false;
	if (options->dedup_until == DedupUntil::window)
		return is_in_window(options, earlier->key) && fate != Fate::lost;
	if (options->dedup_until == DedupUntil::delivered)
		return fate <= Fate::waiting;
	/* a job that is running cannot stand for one with a time of its own, such as its own next run */
	if (may_be_running(earlier) && action == DuplicateJob::drop)
		return !message->scheduled;
	return fate <= Fate::running;
}

/* Let a job that a consumer has start again only after our commit, and tell waiting consumers of that. */
void
hold_running(PutTarget *target, const KeyHolder *earlier)
{
	job_note_hold(target->queue.log_id, earlier->key.id);
	message_leave(&target->messages, &earlier->row, target->queue.queue_id);
}

void
replace_earlier(PutTarget *target, KeyHolder *earlier, WorkMessage *message)
{
	if (earlier->fate == Fate::delayed)
	{
		job_end_delayed(&earlier->timer, JobEnd::replaced, &target->queue);
		timer_delete(&earlier->timers, &earlier->timer);
	}
	else if (earlier->fate == Fate::running)
	{
		hold_running(target, earlier);
		job_note_add(target->queue.log_id, earlier->key.id, JobNote::replaced);
	}
	else if (earlier->fate != Fate::done)
	{
		message_delete(&target->messages, &earlier->row, target->queue.queue_id);
		job_end(&target->messages, &target->queue, &earlier->row, JobEnd::replaced, earlier->row.attempts);
		/*
		 * Keep the position, or a message that is replaced often would never reach the front. But rollbacks and
		 * permits are counted by the order, and must not pass to a different job.
		 */
		if (earlier->fate == Fate::waiting && !earlier->row.returns.regained &&
			earlier->row.key_hash == key_hash_of(key_of(message->headers)))
			message->order = earlier->row.order;
	}
}

void
keep_earlier(PutTarget *target, KeyHolder *earlier, const WorkMessage *duplicate)
{
	if (earlier->fate == Fate::delayed)
		survivor_merge_delayed(target, &earlier->timers, &earlier->timer, duplicate);
	else if (earlier->fate == Fate::running)
	{
		hold_running(target, earlier);
		survivor_merge_running(target, &earlier->row, duplicate);
	}
	else if (earlier->fate != Fate::done)
		survivor_merge_waiting(target, &earlier->row, duplicate);
	if (may_be_running(earlier) && target->queue.options.dedup_until == DedupUntil::done)
		successor_remember(&target->queue, &earlier->row, duplicate);
}

/* A jsonb, or 0. */
Datum
headers_of_holder(const KeyHolder *holder)
{
	if (holder->fate == Fate::delayed)
		return holder->timer.nulls[timer_col_headers] ? 0 : holder->timer.values[timer_col_headers];
	return holder->fate > Fate::running || holder->row.nulls[message_col_headers]
			   ? 0
			   : holder->row.values[message_col_headers];
}

/* Of two duplicates one will never run, and nobody must wait for its results unless the other has the same. */
void
end_results_of_loser(const PutTarget *target, const core::Uuid &id, Datum headers, Datum of_survivor)
{
	JsonbValue *own = headers != 0 ? jsonb_member(DatumGetJsonbP(headers), results_header) : nullptr;
	JsonbValue *other =
		own != nullptr && of_survivor != 0 ? jsonb_member(DatumGetJsonbP(of_survivor), results_header) : nullptr;

	if (own != nullptr && (other == nullptr || strcmp(json_of(own), json_of(other)) != 0))
		job_results_end(&target->queue.tenant, {target->queue.queue_id, id}, headers, JobEnd::cancelled,
						CStringGetTextDatum("the job gave way to another with the same dedup_key"));
}

/* Give its key to the message, unless it is a duplicate that does not replace. Returns whether it is such a one. */
bool
claim(PutTarget *target, DuplicateJob action, WorkMessage *message, int patience_ms = key_patience_unlimited)
{
	const JobKey key = {message->dedup_hash, message->id, target->now};
	KeyHolder earlier;

	if (!key_holder_lock(target, key, patience_ms, &earlier))
		return false;
	message->duplicate = is_duplicate(target, &earlier, action, message);

	const bool refused = message->duplicate && action != DuplicateJob::replace;

	if (message->duplicate && action == DuplicateJob::drop)
		end_results_of_loser(target, message->id, PointerGetDatum(message->headers), headers_of_holder(&earlier));
	else if (message->duplicate && action == DuplicateJob::replace && earlier.fate != Fate::running)
		end_results_of_loser(target, earlier.key.id, headers_of_holder(&earlier), PointerGetDatum(message->headers));
	if (message->duplicate && action == DuplicateJob::replace)
		replace_earlier(target, &earlier, message);
	else if (message->duplicate && action == DuplicateJob::drop)
		keep_earlier(target, &earlier, message);
	else
		key_holder_leave(target, &earlier);
	if (refused)
		message->id = earlier.key.id;
	else
		key_holder_replace(target, &earlier, key);
	key_holder_close(&earlier);
	return refused;
}

/* Let a job hold "name:key" beside its bare key, unless another job holds that. */
void
adopt_bare_key(PutTarget *target, Name dedup_key, DuplicateJob action, const WorkMessage *message)
{
	const Name type =
		memchr(dedup_key.data, ':', (Size) dedup_key.size) != nullptr ? type_in_headers(message->headers) : Name{};
	KeyHolder holder;
	JobKey key;

	if (type.data == nullptr || !bare_key_hook(&target->queue, dedup_key, type, &key))
		return;
	key.hash = message->dedup_hash;
	if (key_holder_lock(target, key, key_patience_unlimited, &holder))
	{
		key_holder_leave(target, &holder);
		if (holder.key.id != key.id && !is_duplicate(target, &holder, action, message))
			key_holder_replace(target, &holder, key);
		key_holder_close(&holder);
	}
	CommandCounterIncrement();
}

} // namespace

DuplicateJob
duplicate_job_argument(FunctionCallInfo fcinfo, int argno)
{
	constexpr const char *names[] = {"drop", "replace", "error"};
	const char *given;

	if (PG_ARGISNULL(argno))
		raise_null_argument("on_duplicate");
	given = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	for (Size i = 0; i < lengthof(names); i++)
		if (strcmp(given, names[i]) == 0)
			return (DuplicateJob) i;
	ereport(ERROR, (errcode(ERRCODE_INVALID_PARAMETER_VALUE), errmsg("invalid value \"%s\" for on_duplicate", given),
					errhint("Valid values are drop, replace, and error.")));
	pg_unreachable();
}

core::Uuid
dedup_hash_of(Name dedup_key)
{
	return core::key_hash({(const uint8 *) dedup_key.data, (Size) dedup_key.size});
}

void
raise_dedup_key_locked(Name dedup_key, const char *queue)
{
	ereport(ERROR, (errcode(errcode_flush_timeout),
					errmsg("could not lock dedup_key \"%s\" of queue \"%s\" within queen.flush_timeout",
						   name_to_cstring(dedup_key), queue),
					errdetail("Another open transaction has used the same key."), errhint("Retry the transaction.")));
	pg_unreachable();
}

bool
work_dedup_claim(PutTarget *target, Name dedup_key, DuplicateJob action, WorkMessage *message)
{
	bool refused = false;

	message->dedup_hash = dedup_hash_of(dedup_key);
	if (!within_flush_timeout([&] {
			adopt_bare_key(target, dedup_key, action, message);
			refused = claim(target, action, message);
		}))
		raise_dedup_key_locked(dedup_key, target->queue.name);
	if (refused && action == DuplicateJob::error)
		ereport(ERROR,
				(errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("duplicate message in queue \"%s\"", target->queue.name),
				 errdetail("Message %s has dedup_key \"%s\".", uuid_text(message->id), name_to_cstring(dedup_key)),
				 errhint("Pass on_duplicate => 'drop' or 'replace' to avoid this error.")));
	return !refused;
}

KeyClaim
work_dedup_try_claim(const pg_uuid_t *tenant, Name queue, WorkMessage message)
{
	PutTarget target;

	if (message.dedup_hash == core::Uuid{})
		return KeyClaim::granted;
	put_open(&target, tenant, queue, setting_auto_create);

	const bool refused = claim(&target, DuplicateJob::drop, &message, 0);

	if (refused)
		successor_forget(message.id);
	put_close(&target);
	return target.busy_keys > 0 ? KeyClaim::busy : refused ? KeyClaim::dropped : KeyClaim::granted;
}

void
work_dedup_reclaim(PutTarget *target, const core::Uuid &hash, const core::Uuid &id)
{
	const JobKey key = key_of_existing(hash, id);
	const int busy_keys = target->busy_keys;
	KeyHolder holder;

	if (hash == core::Uuid{} || !key_holder_lock(target, key, revival_patience, &holder))
	{
		if (busy_keys == 0 && target->busy_keys > 0)
			ereport(WARNING, (errmsg("a job of queue \"%s\" runs without its dedup_key", target->queue.name),
							  errdetail("Another open transaction has used the same key.")));
		return;
	}
	key_holder_leave(target, &holder);
	/* a new version even if it is the same, because the cleanup may have judged the old one already */
	if (holder.key.id == id || !is_duplicate(target, &holder, DuplicateJob::error, nullptr))
		key_holder_replace(target, &holder, holder.key.id == id ? holder.key : key);
	key_holder_close(&holder);
}

bool
work_dedup_has_passed(const QueueRow *queue, Name dedup_key, const core::Uuid &from)
{
	bool has_passed = false;
	PutTarget target;
	KeyHolder holder;

	put_open(&target, &queue->tenant, name_from_cstring(queue->name), false);
	if (key_holder_lock(&target, key_of_existing(dedup_hash_of(dedup_key), from), key_patience_unlimited, &holder))
	{
		has_passed = holder.fate < Fate::retrying ||
					 (holder.fate == Fate::retrying && starts_in_time(&target, &holder, nullptr));
		key_holder_leave(&target, &holder);
		key_holder_close(&holder);
	}
	put_close(&target);
	return has_passed;
}

void
work_dedup_continue(const QueueRow *queue, const core::Uuid &ended)
{
	const WorkMessage *successor = successor_of(ended);
	PutTarget target;

	if (successor == nullptr)
		return;

	WorkMessage message = *successor;

	successor_forget(ended);
	put_open(&target, &queue->tenant, name_from_cstring(queue->name), false);
	/* we have held the key's row since the duplicate was dropped */
	if (!claim(&target, DuplicateJob::drop, &message))
		put_message(&target, &message);
	put_close(&target);
}

bool
work_dedup_expire_step(BlockNumber *next)
{
	constexpr BlockNumber blocks = 32; /* each row costs index lookups */
	MessageTable messages;
	QueueTable queues;
	TimerTable timers;
	IndexScan letters;
	QueueRow queue = {};
	bool more;

	queue_table_open(&queues, AccessShareLock);
	timer_table_open(&timers, AccessShareLock);
	message_table_open(&messages, AccessShareLock);
	index_scan_open(&letters, Table::dead_letters, {dead_col_message_id + 1}, AccessShareLock, SnapshotSelf, false);

	const auto is_expired = [&](TupleTableSlot *slot) {
		const int64 log_id = slot_int8(slot, job_key_col_log_id);
		const JobKey key = job_key_read(slot);

		if (log_id != queue.log_id && !queue_find_by_log(&queues, log_id, &queue))
			return true;
		for (JobNote note : {JobNote::cancelled, JobNote::replaced})
			if (job_note_is_row(slot, note))
				return noted_job_end(&queue, key.id, note);

		/* a note stays for both, in case dedup_until is changed */
		const bool by_window = queue.options.dedup_until == DedupUntil::window;
		const bool is_note = job_note_is_row(slot);

		if ((by_window || is_note) && !has_outlived(key.enqueued_at, queue.options.dedup_window, GetCurrentTimestamp()))
			return false;

		/* also after its window, since signals find the job by it */
		const TimerName name = job_timer_name(&queue, key.id);

		if (index_count_rows(timers.table, timers.by_key, {name.tenant, name.queue, name.key}) > 0 ||
			index_count_rows(messages.table, messages.by_id, {&key.id}) > 0)
			return false;
		if (is_note || !index_scan_first(&letters, {&key.id}))
			return true;
		/* a dead job with steps can get signals, and only this row knows the key of a job from before version 1.3 */
		return (dead_flow(letters.slot) & flow_has_steps) == 0 &&
			   (by_window || dead_dedup_hash(letters.slot) != core::Uuid{});
	};

	more = sweep_step(Table::job_keys, next, is_expired, blocks);
	index_scan_close(&letters);
	message_table_close(&messages);
	timer_table_close(&timers);
	queue_table_close(&queues);
	return more;
}

} // namespace queen
