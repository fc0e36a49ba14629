/*
 * import.cpp: queen.import_queue: the first and the last line, and what lasts between its calls.
 *
 * Raises. Locks, to the end of the transaction: the queue's row, so that imports into one queue take turns. Runs in
 * backends.
 */
#include "transfer/import.h"

#include "admin/declarations.h"
#include "core/key_hash.h"
#include "log/segments/partition_lock.h"
#include "message/dead_letters.h"
#include "queue/node.h"
#include "server/calls/json.h"
#include "server/calls/json_fields.h"
#include "server/calls/uuids.h"
#include "server/rights/guards.h"
#include "server/rights/rights.h"
#include "server/tables/disk_reserve.h"
#include "transfer/fields.h"
#include "upkeep/dropped.h"
#include "workqueue/end/history.h"

namespace queen
{

namespace
{

/* The extra of the queue's row that maps the ids of its latest imports to the log that they went to. */
constexpr const char *imported_extra = "imported";
constexpr uint32 remembered_imports = 32;

/* The open import. Its memory is that of the subtransaction in which it began, so a rollback forgets it. */
constinit ImportState *current = nullptr;

struct ImportArguments
{
	Name queue;
	bool append;
	bool new_ids;
};

ImportState *
current_import()
{
	if (current == nullptr)
	{
		MemoryContext context = AllocSetContextCreate(CurTransactionContext, "queen import", ALLOCSET_SMALL_SIZES);

		current = (ImportState *) MemoryContextAllocZero(context, sizeof(ImportState));
		current->context = context;
		current->sub = GetCurrentSubTransactionId();
		current->on_end.func = [](void *) { current = nullptr; };
		MemoryContextRegisterResetCallback(context, &current->on_end);
	}
	/* after a rollback to a savepoint, what we know of the partition would be wrong */
	if (current->sub != GetCurrentSubTransactionId())
		ereport(ERROR,
				(errcode(ERRCODE_INVALID_TRANSACTION_STATE), errmsg("an import cannot go on in another subtransaction"),
				 errhint("Pass all lines of an export without savepoints between the calls.")));
	return current;
}

bool
has_jobs(const QueueRow *queue)
{
	MessageTable jobs;
	IndexScan scan;
	bool found = false;

	message_table_open(&jobs, AccessShareLock);
	for (MarkedIndex index : {MarkedIndex::ready, MarkedIndex::in_flight})
	{
		message_scan_open(&scan, &jobs, index, nullptr);
		found = found || index_scan_first(&scan, {queue->log_id});
		index_scan_close(&scan);
	}
	message_table_close(&jobs);
	finished_open_by_time(&scan, nullptr);
	found = found || index_scan_first(&scan, {queue->queue_id});
	index_scan_close(&scan);
	return found;
}

/* What the queue has, as the error names it; null if nothing. Groups and options do not count: workers create them. */
const char *
content_of(const QueueRow *queue)
{
	const Name name = name_from_cstring(queue->name);
	const DeadChoice letters = {.queue_id = queue->queue_id, .tenant = &queue->tenant, .queue = name};

	if (queue->kind == QueueKind::work && has_jobs(queue))
		return "jobs";
	if (table_has_row(Table::log_partitions, {2, 3}, {queue->log_id}))
		return "partitions";
	if (table_has_row(Table::log_timer_rules, {1, 2, 3}, {&queue->tenant, name}))
		return "cron rules";
	if (table_has_row(Table::log_timers, {1, 2, 3}, {&queue->tenant, name}))
		return "timers";
	return dead_letters_any(&letters, nullptr) ? "dead letters" : nullptr;
}

/* Ids cannot tell a second run once the jobs are done, or the messages deleted. */
void
remember_import(QueueRow *queue, const char *export_id)
{
	Jsonb *imported = queue_extra(queue, imported_extra);
	JsonbValue *earlier = jsonb_member(imported, export_id);
	const char *log = psprintf("%lld", (long long) queue->log_id);
	const char *oldest = nullptr;

	if (earlier != nullptr && strcmp(json_of(earlier), log) == 0)
		ereport(ERROR, (errcode(ERRCODE_UNIQUE_VIOLATION),
						errmsg("this export was already imported into queue \"%s\"", queue->name),
						errhint("To import it again, use another queue, or drop or purge this one.")));
	if (imported != nullptr && JB_ROOT_COUNT(imported) >= remembered_imports)
	{
		jsonb_each_member(imported, [&](const char *id, JsonbValue *) { oldest = oldest != nullptr ? oldest : id; });
		imported = jsonb_without(imported, oldest);
	}
	queue_set_extra(queue, imported_extra, JsonbToCString(nullptr, &jsonb_with(imported, export_id, log)->root, 0));
}

/* Is the exported queue another one of this database, of any tenant? Its jobs then have the ids of the file. */
bool
is_copy(const QueueRow *target, const Line *line)
{
	bool found = false;
	Snapshot snapshot = register_latest_snapshot();

	table_each(Table::queues, snapshot, [&](TupleTableSlot *slot) {
		found |= slot_int8(slot, queue_col_created_at) == line->int8(queue_line_created_at) &&
				 slot_int8(slot, queue_col_id) != target->queue_id &&
				 strcmp(TextDatumGetCString(slot_datum(slot, queue_col_name)), line->cstring(queue_line_name)) == 0;
	});
	UnregisterSnapshot(snapshot);
	return found;
}

/* The same for every import into this queue, so that two exports that overlap still have ids in common. */
uint64
id_shift_of(const QueueRow *queue)
{
	const core::Uuid hash = core::key_hash({(const uint8 *) &queue->created_at, sizeof(queue->created_at)});
	uint64 bits;

	memcpy(&bits, hash.bytes, sizeof(bits));
	return (bits + (uint64) queue->queue_id) >> 3 | UINT64CONST(1) << 40;
}

void
open_tables(Import *in)
{
	MemoryContext caller = MemoryContextSwitchTo(in->context);

	if (!queue_find_by_id(in->state->queue_id, &in->queue) || in->queue.log_id != in->state->log_id)
		raise_wrong_state(errmsg("the queue was dropped or purged during its import"));
	if (in->queue.kind == QueueKind::log)
		import_log_open(in);
	else
		put_open(&in->jobs, &in->queue.tenant, name_from_cstring(in->queue.name), false);
	import_ids_open(in);
	MemoryContextSwitchTo(caller);
}

void
close_tables(Import *in)
{
	import_ids_close(in);
	if (in->queue.kind == QueueKind::log)
		import_log_close(in);
	else
		put_close(&in->jobs);
	CommandCounterIncrement();
}

void
begin(Import *in, const ImportArguments *arguments, const Line *line)
{
	const QueueKind kind = line_word(line, queue_line_kind, kind_words) == 0 ? QueueKind::log : QueueKind::work;
	ImportState *state = in->state;
	QueueRow queue;

	do
		queue_ensure(setting_tenant(), arguments->queue, true, &queue, kind);
	while (!queue_lock(setting_tenant(), arguments->queue, &queue));
	queue_check_kind(&queue, kind, "Import under another name.");
	remember_import(&queue, uuid_text(DatumGetUUIDP(line->values[queue_line_export_id])));

	const char *content = content_of(&queue);

	if (content != nullptr && !arguments->append)
		raise_wrong_state(errmsg("queue \"%s\" already has %s", queue.name, content),
						  errhint("Import under another name, or add to the queue with the option append."));
	state->adds = content != nullptr;
	import_settings(&queue, line, state->adds);
	if (arguments->new_ids || is_copy(&queue, line))
		state->id_shift = id_shift_of(&queue);
	state->began = GetCurrentTimestamp();
	state->queue_id = queue.queue_id;
	state->log_id = queue.log_id;
	queue_write_options(&queue);
	open_tables(in);
	import_flows_begin(in);
	if (kind == QueueKind::log)
		import_groups_begin(in);
	if (kind == QueueKind::log && !state->adds && !log_start_raise(queue.log_id, line->int8(queue_line_first_offset)))
		raise_partition_locked("", queue.name);
}

void
check_counts(const ImportState *state, const Line *line)
{
	Jsonb *promised = line->jsonb(end_line_counts);
	Jsonb *found = line_counts_jsonb(&state->counts);

	if (compareJsonbContainers(&promised->root, &found->root) != 0)
		raise_invalid(errmsg("the counts do not match the lines before"),
					  errdetail("The export has %s.", JsonbToCString(nullptr, &found->root, 0)),
					  errhint("Lines were lost or added. If that was intended, correct the counts."));
}

void
check_kind(const Import *in, const Line *line)
{
	const LineType type = line->type;
	const bool of_log = type == LineType::group || (type >= LineType::partition && type <= LineType::position) ||
						(type == LineType::dedup_key && line->has(dedup_line_partition));

	if (type != LineType::queue && type < LineType::timer && of_log != (in->queue.kind == QueueKind::log))
		raise_bad_line(psprintf("this %s is not for a %s queue", line_fields[(int) type].type, kind_words[of_log]));
}

void
admit_line(const Import *in, Line *line)
{
	JobDraft draft = {.origin = JobOrigin::imported};
	int headers_column = -1;

	for (const Field &field : line_fields[(int) line->type].fields)
		if (field.kind == FieldKind::object && strcmp(field.name, "headers") == 0)
			headers_column = field.column;
		else if ((field.kind == FieldKind::message || field.kind == FieldKind::payload) && line->has(field.column))
		{
			draft.content = line->values[field.column];
			draft.form = value_form(field.kind == FieldKind::payload, line->message_is_text);
		}
	if (headers_column < 0)
		return;
	draft.headers = line->jsonb(headers_column);
	if (Jsonb *headers = job_admit(in->entrance, draft))
		line->set(headers_column, JsonbPGetDatum(headers));
}

void
import_line(Import *in, Line *line)
{
	check_kind(in, line);
	admit_line(in, line);
	switch (line->type)
	{
		case LineType::queue:
			raise_bad_line("another export begins before this one has ended");
		case LineType::group:
			return import_group(in, line);
		case LineType::key_limit:
			return import_key_limit(in, line);
		case LineType::partition:
			return import_partition(in, line);
		case LineType::message:
		case LineType::erased:
			return import_message(in, line);
		case LineType::position:
			return import_position(in, line);
		case LineType::dedup_key:
			return in->queue.kind == QueueKind::log ? import_log_key(in, line) : import_job_key(in, line);
		case LineType::job:
			return import_job(in, line);
		case LineType::job_note:
			return import_job_note(in, line);
		case LineType::finished_job:
			return import_finished_job(in, line);
		case LineType::attempt:
			return import_attempt(in, line);
		case LineType::step:
			return import_step(in, line);
		case LineType::link:
			return import_link(in, line);
		case LineType::timer:
			return import_timer(in, line);
		case LineType::cron:
			return import_cron(in, line);
		case LineType::dead_letter:
			return import_dead_letter(in, line);
		case LineType::end:
			import_partition_end(in);
			check_counts(in->state, line);
			return import_flows_end(in);
	}
}

/* Returns whether the last line of the export was among them. */
bool
import_lines(Import *in, const ImportArguments *arguments, const char *at, const char *end)
{
	MemoryContext per_line = AllocSetContextCreate(in->context, "queen import line", ALLOCSET_DEFAULT_SIZES);
	ImportState *state = in->state;
	bool ended = false;

	MemoryContextSwitchTo(per_line);
	for (const char *stop; at < end; at = stop + 1)
	{
		CHECK_FOR_INTERRUPTS();
		MemoryContextReset(per_line);
		stop = (const char *) memchr(at, '\n', (Size) (end - at));
		stop = stop != nullptr ? stop : end;
		state->line_number++;
		/* some editors add a byte order mark */
		if (state->line_number == 1 && stop - at >= 3 && memcmp(at, "\xef\xbb\xbf", 3) == 0)
			at += 3;
		if (std::all_of(at, stop, [](char c) { return c == ' ' || c == '\t' || c == '\r'; }))
			continue;
		if (ended)
			raise_bad_line("the export has already ended", "Import one export at a time.");

		Line line = line_read(at, stop);

		if (state->queue_id != 0)
			import_line(in, &line);
		else if (line.type == LineType::queue)
			begin(in, arguments, &line);
		else
			raise_bad_line("not the first line of an export", "Pass all lines in one transaction.");
		ended = line.type == LineType::end;
		if (!ended)
			state->counts.of[(int) line.type]++;
	}
	MemoryContextSwitchTo(in->context);
	return ended;
}

void
report_changes(const Import *in)
{
	const ImportState *state = in->state;
	const int64 *counts = state->counts.of;

	if (state->id_shift != 0 &&
		(in->queue.kind == QueueKind::work || counts[(int) LineType::timer] + counts[(int) LineType::cron] > 0))
		ereport(NOTICE, (errmsg("the jobs and timers have new ids, since an id is unique in its database")));
	if (state->positions_left_out > 0)
		ereport(WARNING, (errmsg("%lld of the positions were left out, because their partitions already existed",
								 (long long) state->positions_left_out),
						  errdetail("Every group gets all messages that were added to these partitions.")));
	if (state->keys_left_out > 0)
		ereport(WARNING, (errmsg("%lld of the dedup keys were left out, because the queue already had them",
								 (long long) state->keys_left_out),
						  errdetail("Their jobs were imported, and run as well as the queue's own.")));
	if (state->key_limit_conflicts > 0)
		ereport(WARNING, (errmsg("%lld of the keys already had other limits than the exported ones",
								 (long long) state->key_limit_conflicts),
						  state->adds ? errdetail("They keep their own.") : errdetail("The exported ones prevail.")));
	for (const ExistingGroup &group : state->groups)
		if (group.skips)
			ereport(WARNING, (errmsg("consumer group \"%s\" skips the imported messages that are older than its start",
									 group.row.name),
							  errhint("To deliver them, use queen.seek().")));
}

bool
flag_argument(FunctionCallInfo fcinfo, int argno, const char *what)
{
	require_argument(fcinfo, argno, what);
	return PG_GETARG_BOOL(argno);
}

void
check_ended()
{
	if (current != nullptr && current->queue_id != 0)
		raise_invalid(errmsg("line %lld: the export ends without its last line", (long long) current->line_number),
					  errhint("Pass all lines in one transaction. The file may be truncated."));
}

} // namespace

const TransactionParticipant import_participant = {.flush = check_ended, .prepare = check_ended};

/* queen.import_queue(queue, lines text, append, new_ids) returns jsonb */
SQL_FUNCTION(queen_import_queue)
{
	guard_write("queen.import_queue()");
	disk_admit(Table::messages);

	const Entrance entrance = entrance_of_call(fcinfo, Right::admin);
	const ImportArguments arguments = {entrance.name, flag_argument(fcinfo, 2, "append"),
									   flag_argument(fcinfo, 3, "new_ids")};

	require_argument(fcinfo, 1, "lines");
	if (is_node())
		ereport(ERROR, (errcode(ERRCODE_FEATURE_NOT_SUPPORTED), errmsg("cannot import into a node of a cluster"),
						errhint("Import before the database becomes a node.")));

	const text *lines = PG_GETARG_TEXT_PP(1);
	MemoryContext caller = CurrentMemoryContext;
	Import *in = (Import *) palloc0(sizeof(Import));
	ImportState *state = in->state = current_import();
	bool ended = false;

	in->entrance = entrance;
	in->entrance.queue = &in->queue;
	in->context = AllocSetContextCreate(caller, "queen import call", ALLOCSET_DEFAULT_SIZES);
	if (state->queue_id != 0)
	{
		open_tables(in);
		/* the right was checked for the argument */
		if (strcmp(in->queue.name, name_to_cstring(arguments.queue)) != 0 ||
			memcmp(&in->queue.tenant, setting_tenant(), UUID_LEN) != 0)
			raise_wrong_state(errmsg("the import of another queue has not ended"));
	}
	amend_errors(
		[&] {
			ended = import_lines(in, &arguments, VARDATA_ANY(lines), VARDATA_ANY(lines) + VARSIZE_ANY_EXHDR(lines));
		},
		[&](ErrorData *error) {
			error->message = psprintf("line %lld: %s", (long long) state->line_number, error->message);
		});
	if (state->queue_id != 0)
		close_tables(in);
	if (ended)
		report_changes(in);
	MemoryContextSwitchTo(caller);
	MemoryContextDelete(in->context);
	if (!ended)
		PG_RETURN_NULL();

	Jsonb *counts = line_counts_jsonb(&state->counts);

	/* the original may be dropped next, so the copy must survive a crash even with synchronous_commit off */
	ForceSyncCommit();
	MemoryContextDelete(state->context);
	PG_RETURN_JSONB_P(counts);
}

} // namespace queen
