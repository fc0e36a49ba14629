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
#include "workqueue/end/compensation.h"
#include "workqueue/end/ending.h"
#include "workqueue/end/history.h"
#include "workqueue/put/key_holder.h"
#include "workqueue/put/survivor.h"
#include "workqueue/rows/keys.h"
#include "workqueue/rows/receipts.h"
#include "server/calls/clipping.h"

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
	return !key.has_own_window() && key.enqueued_at + options->dedup_window > GetCurrentTimestamp();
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

	if (earlier->key.is_in_own_window(target->now))
		return true;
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
	else if (earlier->fate < Fate::running && (earlier->row.flow & flow_compensates) != 0)
		compensation_begin(&target->messages, &target->queue, &earlier->row);
	else if (earlier->fate < Fate::running)
	{
		message_delete(&target->messages, &earlier->row, target->queue.queue_id);
		job_end(&target->messages, &target->queue, &earlier->row, JobEnd::replaced, earlier->row.attempts);
		/*
		 * Keep the position, or a message that is replaced often would never reach the front. But rollbacks and
		 * permits are counted by the order, and must not pass to a different job. Nor may a place in the side line.
		 */
		if (earlier->fate == Fate::waiting && !earlier->row.returns.regained && earlier->row.order < side_line_orders &&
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
	else if (earlier->fate < Fate::running)
		survivor_merge_waiting(target, &earlier->row, duplicate);
	if (may_be_running(earlier) && target->queue.options.dedup_until == DedupUntil::done &&
		!earlier->key.is_in_own_window(target->now))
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

bool
has_other_results(Datum headers, Datum of_survivor)
{
	JsonbValue *own = headers != 0 ? jsonb_member(DatumGetJsonbP(headers), results_header) : nullptr;
	JsonbValue *other =
		own != nullptr && of_survivor != 0 ? jsonb_member(DatumGetJsonbP(of_survivor), results_header) : nullptr;

	return own != nullptr && (other == nullptr || compareJsonbContainers(&JsonbValueToJsonb(own)->root,
																		 &JsonbValueToJsonb(other)->root) != 0);
}

/* Of two duplicates one will never run, and nobody must wait for its results unless the other has the same. */
void
end_results_of_loser(const PutTarget *target, const core::Uuid &id, Datum headers, Datum of_survivor,
					 bool is_running = false)
{
	if (!has_other_results(headers, of_survivor))
		return;
	if (is_running)
		job_results_end_unless_completed(&target->queue, id);
	else
		job_results_end(&target->queue.tenant, {target->queue.queue_id, id}, headers, JobEnd::cancelled,
						CStringGetTextDatum("the job gave way to another with the same dedup_key"));
}

/* A call's window never shortens the queue's. */
TimestampTz
time_of_key(const PutTarget *target, int64 window)
{
	const QueueOptions *options = &target->queue.options;
	const int64 of_queue = options->dedup_until == DedupUntil::window ? options->dedup_window : 0;

	return target->now + (window != 0 ? Max(window, of_queue) + job_window_shift : 0);
}

/* Give its key to the message, unless it is a duplicate that does not replace. Returns whether it is such a one. */
bool
claim(PutTarget *target, const Uniqueness &unique, WorkMessage *message, int patience_ms = key_patience_unlimited)
{
	JobKey key = {message->dedup_hash, message->id, time_of_key(target, unique.window)};
	const DuplicateJob action = unique.action;
	KeyHolder earlier;

	if (!key_holder_lock(target, key, patience_ms, &earlier))
		return false;
	message->duplicate = is_duplicate(target, &earlier, action, message);

	const bool refused = message->duplicate && action != DuplicateJob::replace;

	/* a duplicate opens its window for the earlier job, but one that is open does not begin again */
	const bool opens_window = refused && unique.window != 0 && !earlier.key.is_in_own_window(target->now);

	if (opens_window)
		earlier.key.enqueued_at = key.enqueued_at;
	if (earlier.key.is_in_own_window(target->now))
		key.enqueued_at = Max(key.enqueued_at, earlier.key.enqueued_at);
	/* a cron rule's next run, which has no key by name, does not do the work of a dead one */
	if (!refused && earlier.fate == Fate::lost && unique.key.data != nullptr)
		job_note_add(target->queue.log_id, earlier.key.id, JobNote::passed);
	if (message->duplicate && action == DuplicateJob::drop)
		end_results_of_loser(target, message->id, PointerGetDatum(message->headers), headers_of_holder(&earlier));
	else if (message->duplicate && action == DuplicateJob::replace)
		end_results_of_loser(target, earlier.key.id, headers_of_holder(&earlier), PointerGetDatum(message->headers),
							 earlier.fate == Fate::running);
	if (message->duplicate && action == DuplicateJob::replace)
		replace_earlier(target, &earlier, message);
	else if (message->duplicate && action == DuplicateJob::drop)
		keep_earlier(target, &earlier, message);
	else
		key_holder_leave(target, &earlier);
	if (refused)
		message->id = earlier.key.id;
	if (!refused || opens_window)
		key_holder_replace(target, &earlier, refused ? earlier.key : key);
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

/* Does the job exist in any table, without naming this role as its producer? */
bool
is_job_of_another(const core::Uuid &id, Oid role)
{
	constexpr struct
	{
		Table table;
		AttrNumber id;
		int headers;
		bool is_unique;
	} places[] = {{Table::messages, message_col_id + 1, message_col_headers, true},
				  {Table::log_timers, timer_col_message_id + 1, timer_col_headers, false},
				  {Table::dead_letters, dead_col_message_id + 1, dead_col_headers, false},
				  {Table::finished_jobs, finished_col_message_id + 1, finished_col_headers, false}};
	Snapshot snapshot = register_latest_snapshot();
	Name producer = {};
	bool exists = false;

	PushActiveSnapshot(snapshot);
	for (Size i = 0; !exists && i < lengthof(places); i++)
	{
		IndexScan scan;

		index_scan_open(&scan, places[i].table, {places[i].id}, AccessShareLock, snapshot, places[i].is_unique);
		exists = index_scan_first(&scan, {&id});
		if (exists && !slot_attisnull(scan.slot, places[i].headers + 1))
			producer = jsonb_string(DatumGetJsonbPCopy(slot_datum(scan.slot, places[i].headers)), producer_header);
		index_scan_close(&scan);
	}
	PopActiveSnapshot();
	UnregisterSnapshot(snapshot);
	return exists && name_view(producer) != GetUserNameFromId(role, false);
}

[[noreturn]] void
raise_key_of_job_locked(const core::Uuid &id)
{
	ereport(ERROR, (errcode(errcode_flush_timeout), errmsg("could not lock the dedup_key of job %s", uuid_text(id)),
					errdetail("Another open transaction has used the same key."), errhint("Retry the transaction.")));
}

enum class Reclaim
{
	done,
	taken,
	busy,
};

Reclaim
reclaim(PutTarget *target, const core::Uuid &hash, const core::Uuid &id)
{
	const JobKey key = key_of_existing(hash, id);
	const int busy_keys = target->busy_keys;
	KeyHolder holder;

	if (hash == core::Uuid{} || !key_holder_lock(target, key, revival_patience, &holder))
		return target->busy_keys > busy_keys ? Reclaim::busy : Reclaim::done;
	key_holder_leave(target, &holder);

	const bool is_taken = holder.key.id != id && is_duplicate(target, &holder, DuplicateJob::error, nullptr);

	/* a new version even if it is the same, because the cleanup may have judged the old one already */
	if (!is_taken)
		key_holder_replace(target, &holder, holder.key.id == id ? holder.key : key);
	key_holder_close(&holder);
	return is_taken ? Reclaim::taken : Reclaim::done;
}

} // namespace

DuplicateJob
duplicate_job_argument(FunctionCallInfo fcinfo, int argno)
{
	constexpr const char *names[] = {"drop", "replace", "error"};
	const char *given;

	require_argument(fcinfo, argno, "on_duplicate");
	given = text_to_cstring(PG_GETARG_TEXT_PP(argno));
	for (Size i = 0; i < lengthof(names); i++)
		if (strcmp(given, names[i]) == 0)
			return (DuplicateJob) i;
	raise_invalid(errmsg("invalid value \"%s\" for on_duplicate", excerpt(given)),
				  errhint("Valid values are drop, replace, and error."));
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
}

bool
work_dedup_claim(PutTarget *target, const Entrance &entrance, const Uniqueness &unique, WorkMessage *message)
{
	const Name dedup_key = unique.key;
	const core::Uuid own_id = message->id;
	bool refused = false;

	message->dedup_hash = dedup_hash_of(dedup_key);
	if (!within_flush_timeout([&] {
			adopt_bare_key(target, dedup_key, unique.action, message);
			refused = claim(target, unique, message);
		}))
		raise_dedup_key_locked(dedup_key, target->queue.name);
	/* a producer can read any job whose id it knows */
	if (refused && entrance_is_blind(entrance) && is_job_of_another(message->id, entrance.role))
		message->id = own_id;
	if (refused && unique.action == DuplicateJob::error)
		ereport(
			ERROR,
			(errcode(ERRCODE_UNIQUE_VIOLATION), errmsg("duplicate message in queue \"%s\"", target->queue.name),
			 errdetail("%s has dedup_key \"%s\".",
					   message->id != own_id ? psprintf("Message %s", uuid_text(message->id)) : "A job of another role",
					   name_to_cstring(dedup_key)),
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

	const bool refused = claim(&target, {}, &message, 0);

	if (refused)
		successor_forget(message.id);
	put_close(&target);
	return target.busy_keys > 0 ? KeyClaim::busy : refused ? KeyClaim::dropped : KeyClaim::granted;
}

void
work_dedup_reclaim(PutTarget *target, const core::Uuid &hash, const core::Uuid &id)
{
	if (reclaim(target, hash, id) == Reclaim::busy && target->busy_keys == 1)
		ereport(WARNING, (errmsg("a job of queue \"%s\" runs without its dedup_key", target->queue.name),
						  errdetail("Another open transaction has used the same key.")));
}

void
work_dedup_insist(PutTarget *target, const core::Uuid &hash, const core::Uuid &id)
{
	const Reclaim result = reclaim(target, hash, id);

	if (result == Reclaim::busy)
		raise_key_of_job_locked(id);
	if (result == Reclaim::taken ||
		(hash != core::Uuid{} && job_note_exists(target->queue.log_id, id, JobNote::passed)))
		raise_wrong_state(errmsg("dead job %s has the same dedup_key as a newer job", uuid_text(id)),
						  errdetail("Its work may be done twice."),
						  errhint("Remove it with queen.delete_dead(), or pass out_of_order => true."));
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
	bool refused = false;

	successor_forget(ended);
	put_open(&target, &queue->tenant, name_from_cstring(queue->name), false);
	if (!within_flush_timeout([&] { refused = claim(&target, {}, &message); }))
		raise_key_of_job_locked(ended);
	if (!refused)
		put_message(&target, &message);
	put_close(&target);
}

bool
work_dedup_expire_step(BlockNumber *next)
{
	constexpr BlockNumber blocks = 32; /* each row costs index lookups */
	MessageTable messages;
	TimerTable timers;
	IndexScan letters;
	QueueRow queue = {};
	bool more;

	timer_table_open(&timers, AccessShareLock);
	message_table_open(&messages, AccessShareLock);
	index_scan_open(&letters, Table::dead_letters, {dead_col_message_id + 1}, AccessShareLock, SnapshotSelf, false);

	const auto is_expired = [&](TupleTableSlot *slot) {
		const int64 log_id = slot_int8(slot, job_key_col_log_id);
		const JobKey key = job_key_read(slot);

		if (log_id != queue.log_id && !queue_find_by_log(log_id, &queue))
			return true;
		for (JobNote note : {JobNote::cancelled, JobNote::replaced})
			if (job_note_is_row(slot, note))
				return noted_job_end(&queue, key.id, note);
		if (const TimestampTz now = GetCurrentTimestamp();
			key.has_own_window() && !has_outlived(now, key.enqueued_at - job_window_shift - now, now))
			return false;

		/* a note stays for both, in case dedup_until is changed */
		const bool by_window = queue.options.dedup_until == DedupUntil::window;
		const bool is_note = job_note_is_row(slot);

		if ((by_window || is_note) && !key.has_own_window() &&
			!has_outlived(key.enqueued_at, queue.options.dedup_window, GetCurrentTimestamp()))
			return false;

		/* also after its window, since signals find the job by it */
		const TimerName name = job_timer_name(&queue, key.id);

		if (index_count_rows(timers.table, timers.by_key, {name.tenant, name.queue, name.key}) > 0 ||
			index_count_rows(messages.table, messages.by_id, {&key.id}) > 0)
			return false;
		/* a dead job keeps its key's row and its notes, so that retry_dead can tell whether a newer job has had the key */
		return !index_scan_first(&letters, {&key.id}) || (is_note && dead_dedup_hash(letters.slot) == core::Uuid{});
	};

	more = sweep_step(Table::job_keys, next, is_expired, blocks);
	index_scan_close(&letters);
	message_table_close(&messages);
	timer_table_close(&timers);
	return more;
}

} // namespace queen
