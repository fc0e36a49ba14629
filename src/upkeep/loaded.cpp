/*
 * loaded.cpp: the trigger that invalidates caches when SQL writes the tables (sql/15_triggers.sql).
 *
 * The extension's own writes do not fire it; a restore's COPY or a superuser's statement does. What the server has
 * cached of the tables (tail_cache.h, known_names.h) may then be stale.
 *
 * Raises. Locks: queen.log_segments or log_txns against pushes, to the end of the transaction; keeps workers out to the end of the
 * session. Runs in backends.
 */
#include "handlers/handler_rows.h"
#include "hotlist/xact_notes.h"
#include "limits/overrides.h"
#include "log/catalog/push_feed.h"
#include "log/push/dedup_memory.h"
#include "log/segments/tail_cache.h"
#include "server/processes/agenda.h"
#include "server/processes/loading.h"
#include "server/tables/relations.h"
#include "timer_store/timer_wakeup.h"
#include "workqueue/rows/scan_marks.h"
#include "workqueue/steps/news.h"

namespace queen
{

namespace
{

/*
 * A restore uses the dump's encoding as its client encoding. COPY converts text columns, but not the text inside
 * segments. An SQL_ASCII database accepts anything.
 */
void
check_encoding()
{
	const int from = pg_get_client_encoding();
	const int to = GetDatabaseEncoding();

	if (from != to && to != PG_SQL_ASCII)
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED),
						errmsg("messages in encoding %s cannot be loaded into a database of encoding %s",
							   pg_encoding_to_char(from), pg_encoding_to_char(to)),
						errdetail("Stored messages use the encoding of their database."),
						errhint("Run pg_dump without -E, and restore into a database with the original encoding.")));
}

/* SQL has changed the expiry of a message, which may have had no entry in the index. */
HeapTuple
with_expiry_entry(const TriggerData *trigger)
{
	/* the trigger also fires on tables that await the update, where users' columns may precede this one */
	int column = get_attnum(RelationGetRelid(trigger->tg_relation), "expires_by_id");
	Datum value = 0;
	bool null = true;

	return heap_modify_tuple_by_cols(trigger->tg_newtuple, RelationGetDescr(trigger->tg_relation), 1, &column, &value,
									 &null);
}

} // namespace

/*
 * queen_internal.loaded(): fires before a statement that changes queues, log_partitions, log_starts, log_segments, messages,
 * log_txns, job_keys, log_timers, key_limits, handlers, log_groups or log_cursors. The last two affect neither tails nor names. Also fires before a
 * message's expiry is changed.
 */
SQL_FUNCTION(queen_loaded)
{
	const TriggerData *trigger = (const TriggerData *) fcinfo->context;
	const auto is_on = [&](const char *table) {
		return strcmp(RelationGetRelationName(trigger->tg_relation), table) == 0;
	};

	if (!CALLED_AS_TRIGGER(fcinfo))
		ereport(ERROR, (errcode(ERRCODE_E_R_I_E_TRIGGER_PROTOCOL_VIOLATED),
						errmsg("queen_internal.loaded() can only be called by triggers of queen's tables")));
	/* nothing is cached of tables that an update has yet to bring into shape */
	if (creating_extension && !tables_are_served())
		return TRIGGER_FIRED_FOR_ROW(trigger->tg_event) && TRIGGER_FIRED_BY_UPDATE(trigger->tg_event)
				   ? PointerGetDatum(trigger->tg_newtuple)
				   : PointerGetDatum(trigger->tg_trigtuple);
	agenda_may_change = true;
	if (TRIGGER_FIRED_FOR_ROW(trigger->tg_event) && TRIGGER_FIRED_BY_UPDATE(trigger->tg_event) && is_on("messages"))
		return PointerGetDatum(with_expiry_entry(trigger));
	if (TRIGGER_FIRED_FOR_ROW(trigger->tg_event) && is_on("handlers"))
	{
		/* a row chooses the role as which a function runs, so the right to write the table is not enough */
		if (!superuser())
			ereport(ERROR,
					(errcode(ERRCODE_INSUFFICIENT_PRIVILEGE), errmsg("only a superuser may write table queen.handlers"),
					 errhint("Call queen.declare_handler().")));
		return (Datum) 0;
	}
	if (is_on("log_txns"))
	{
		/* until we end, nobody builds a summary of keys that would lack these rows */
		LockRelationOid(RelationGetRelid(trigger->tg_relation), ShareRowExclusiveLock);
		key_memory_forget_all();
		return (Datum) 0;
	}
	/* an update script is not the start of a restore */
	if (TRIGGER_FIRED_BY_INSERT(trigger->tg_event) && !creating_extension)
		loading_begin();
	/* they arrive before their queues and jobs, without which the cleanup would delete them */
	if (is_on("job_keys") || is_on("job_steps") || is_on("job_links"))
		return (Datum) 0;
	if (is_on("job_news"))
	{
		job_news_announce(MIN_TIMESTAMP);
		return (Datum) 0;
	}
	if (is_on("log_timers"))
	{
		/* any of them may be due, however long ago */
		timer_wakeup_note(MIN_TIMESTAMP);
		return (Datum) 0;
	}
	if (is_on("handlers"))
	{
		handlers_note_change();
		return (Datum) 0;
	}
	if (is_on("key_limits"))
	{
		overrides_note_all();
		return (Datum) 0;
	}
	if (is_on("messages"))
	{
		scan_mark_note_all(own_install_id());
		return (Datum) 0;
	}
	xact_notes_owe_all(own_install_id());
	cursor_seek_note();
	if (is_on("log_groups") || is_on("log_cursors"))
		return (Datum) 0;
	if (RelationGetRelid(trigger->tg_relation) == own_install_id())
	{
		if (TRIGGER_FIRED_BY_INSERT(trigger->tg_event))
			check_encoding();
		/* block appends until we end, so that no tail is cached that ignores these rows */
		LockRelationOid(own_install_id(), ShareRowExclusiveLock);
		push_feed_note_unlisted();
	}
	/* the cleanup will not meet these partitions again */
	if (is_on("log_partitions") &&
		(TRIGGER_FIRED_BY_DELETE(trigger->tg_event) || TRIGGER_FIRED_BY_TRUNCATE(trigger->tg_event)))
		key_memory_forget_all();
	TailCache::forget();
	invalidate_names();
	return (Datum) 0;
}

} // namespace queen
